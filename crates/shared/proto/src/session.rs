//! The messages of sessions between agents and servers: [`AgentMessage`] from agents, and assignments from servers, in
//! the full and the incremental form.

use std::{collections::HashMap, sync::Arc};

use model::{
    Assignment, Dispatch, HeartbeatReply, Millis, NodeImage, ReplicaId, ReplicaTemplate, RevisionNumber,
};

use crate::{
    error::{DecodeError, Problem, Within},
    field, table, v1, volumes,
};

mod agent_message;

pub use agent_message::{AgentMessage, ContainerExit, Hello, Report};

/// The current value of [`v1::Hello::protocol_version`]. It grows when agents and servers no longer support each
/// other's older messages.
pub const PROTOCOL_VERSION: u64 = 1;

/// The response header of a session with the cluster's id, which precedes all assignments.
pub const CLUSTER_HEADER: &str = "wharf-cluster";

/// The header with the leader's address (host and port), in refusals by servers that are not the leader.
pub const LEADER_HEADER: &str = "wharf-leader";

/// The same with the id of the leader, `@`, and [`model::Member::candidates`]. A former address may lead to another server.
pub const LEADER_CANDIDATES_HEADER: &str = "wharf-leader-candidates";

/// Returns the addresses of the leader that a refusal names.
pub fn named_leader(status: &tonic::Status) -> Option<&str> {
    [LEADER_CANDIDATES_HEADER, LEADER_HEADER]
        .into_iter()
        .find_map(|name| status.metadata().get(name)?.to_str().ok())
}

/// Encodes templates that several replicas share only once, because nodes often run many replicas of one revision.
impl From<&[Assignment]> for v1::AssignmentSet {
    fn from(assignments: &[Assignment]) -> Self {
        let mut set = v1::AssignmentSet::default();
        let mut indexes: HashMap<*const ReplicaTemplate, u32> = HashMap::new();
        for assignment in assignments {
            let template = *indexes.entry(Arc::as_ptr(&assignment.template)).or_insert_with(|| {
                set.templates.push((&*assignment.template).into());
                set.templates.len() as u32 - 1
            });
            set.assignments.push(v1::Assignment {
                replica: assignment.replica.0,
                service: Some((&assignment.service).into()),
                slot: assignment.slot.get(),
                revision: assignment.revision.0,
                desired: v1::Desired::from(assignment.desired).into(),
                template,
                volumes: volumes::copies_to_wire(&assignment.volumes),
                attempt: assignment.attempt.as_ref().map(Into::into),
                stop_first: assignment.is_stop_first,
                skips_scripts: assignment.skips_scripts,
                is_finishing: assignment.is_finishing,
                keeps_files: assignment.keeps_files,
                guarded_volumes: assignment.guarded_volumes.iter().map(ToString::to_string).collect(),
                allows_socketcall: assignment.allows_socketcall,
                instruction: Some(&assignment.instruction).filter(|given| given.number > 0).map(Into::into),
                check_timing: assignment
                    .check_timing
                    .iter()
                    .map(|(name, timing)| (name.to_string(), timing.into()))
                    .collect(),
                initializes: assignment.initializes,
                initializes_until_listening: assignment.initializes_until_listening,
                restriction: assignment.restriction.as_deref().map(Into::into),
            });
        }
        set
    }
}

impl TryFrom<v1::AssignmentSet> for Vec<Assignment> {
    type Error = DecodeError;
    fn try_from(wire: v1::AssignmentSet) -> Result<Self, DecodeError> {
        let templates: Vec<ReplicaTemplate> = field::list(wire.templates, "templates")?;
        let templates: Vec<Arc<ReplicaTemplate>> = templates.into_iter().map(Arc::new).collect();
        let element = |(index, wire): (usize, v1::Assignment)| {
            assignment(wire, &templates).within_element(index).within("assignments")
        };
        wire.assignments.into_iter().enumerate().map(element).collect()
    }
}

fn assignment(wire: v1::Assignment, templates: &[Arc<ReplicaTemplate>]) -> Result<Assignment, DecodeError> {
    let no_template = || match templates.len() {
        0 => Problem::Missing,
        count => Problem::OutOfRange { value: u64::from(wire.template), min: 0, max: count as u64 - 1 },
    };
    let timing = |(name, timing): (String, v1::CheckTiming)| {
        Ok((field::parsed(&name, "check_timing")?, timing.try_into()?))
    };
    let guarded_volumes = wire.guarded_volumes;
    Ok(Assignment {
        replica: ReplicaId(wire.replica),
        service: field::required(wire.service, "service")?,
        slot: field::slot(wire.slot)?,
        revision: RevisionNumber(wire.revision),
        desired: field::value::<v1::Desired, _>(wire.desired, "desired")?,
        template: templates
            .get(wire.template as usize)
            .cloned()
            .ok_or_else(no_template)
            .within("template")?,
        volumes: volumes::copies_from_wire(wire.volumes)?,
        attempt: field::optional(wire.attempt, "attempt")?,
        is_stop_first: wire.stop_first,
        skips_scripts: wire.skips_scripts,
        is_finishing: wire.is_finishing,
        keeps_files: wire.keeps_files,
        guarded_volumes: crate::decode!(guarded_volumes, "guarded_volumes", each(parsed)),
        allows_socketcall: wire.allows_socketcall,
        instruction: field::optional(wire.instruction, "instruction")?.unwrap_or_default(),
        check_timing: wire.check_timing.into_iter().map(timing).collect::<Result<_, DecodeError>>()?,
        initializes: wire.initializes,
        initializes_until_listening: wire.initializes_until_listening,
        restriction: field::optional(wire.restriction, "restriction")?.map(Arc::new),
    })
}

table::oneofs! {
    Dispatch as v1::dispatch::Kind, kind of v1::Dispatch {
        Full {
            sequence: same,
            assignments: with(|all| Some(all.as_slice().into()), |wire| field::required(wire, "assignments")?),
        } => Full(v1::dispatch::Full),
        Increment {
            follows: same,
            sequence: same,
            changed: with(|all| Some(all.as_slice().into()), |wire| field::required(wire, "changed")?),
            removed: each(newtype(ReplicaId)),
        } => Increment(v1::dispatch::Increment),
    }
}

impl From<HeartbeatReply> for v1::Heard {
    fn from(heard: HeartbeatReply) -> Self {
        let HeartbeatReply { number, lease, next, scatter } = heard;
        v1::Heard { number, lease_ms: lease.0, next_ms: next.0, scatter_ms: scatter.0 }
    }
}

impl From<v1::Heard> for HeartbeatReply {
    fn from(wire: v1::Heard) -> HeartbeatReply {
        let v1::Heard { number, lease_ms, next_ms, scatter_ms } = wire;
        HeartbeatReply { number, lease: Millis(lease_ms), next: Millis(next_ms), scatter: Millis(scatter_ms) }
    }
}

table::conversions! {
    NodeImage as v1::NodeImage {
        name as reference: same,
        digest: parsed,
        unpacked_only: same,
        all_platforms: same,
        indexes: each(parsed),
    }
}
