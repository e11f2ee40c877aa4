//! Conversions of commands in the Raft log and of their steps.

use std::collections::BTreeSet;

use model::{
    Digest, Millis, NodeId, PulledImage, PushedImage, PushedName, ReplicaId, RevisionNumber, Timestamp,
    Version,
};
use store::{Apply, Command, PushChange, ReplicaPlacement, Step};

use crate::{
    error::{DecodeError, Within},
    field, pause, table,
    v1::{self, command},
};

table::oneofs! {
    Command as command::Kind, kind of v1::Command {
        Apply(apply: message) => Apply in "apply",
        Delete {
            service: required,
            at as at_unix_ms: newtype(Timestamp),
        } => Delete(command::Delete) in "delete",
        Scale {
            service: required,
            replicas: same,
            at as at_unix_ms: newtype(Timestamp),
        } => Scale(command::Scale) in "scale",
        Undo {
            service: required,
            to: newtype(RevisionNumber),
            skips_run: same,
            author: optional,
            at as at_unix_ms: newtype(Timestamp),
        } => Undo(command::Undo) in "undo",
        Register {
            info: required,
            at as at_unix_ms: newtype(Timestamp),
        } => Register(command::Register) in "register",
        Place { placements: list, at as at_unix_ms: newtype(Timestamp) } => Place(command::Place) in "place",
        Progress {
            service: required,
            based_on: newtype(Version),
            steps: list,
            at as at_unix_ms: newtype(Timestamp),
        } => Progress(command::Progress) in "progress",
        Record { events: list } => Record(command::Record) in "record",
        Node {
            node: newtype(NodeId),
            change: required,
            at as at_unix_ms: newtype(Timestamp),
        } => ChangeNode(command::ChangeNode) in "change_node",
        Configure {
            node_lost_after as node_lost_after_ms: newtype(Millis),
            at as at_unix_ms: newtype(Timestamp),
        } => Configure(command::Configure),
        SetReplicaRange {
            range: with(|range| Some((*range).into()), |wire| field::required(wire, "range")?),
            at as at_unix_ms: newtype(Timestamp),
        } => SetReplicaRange(command::SetReplicaRange) in "set_replica_range",
        PutMember { member: message } => PutMember in "put_member",
        Trust(change: message) => ChangeTrust in "change_trust",
        Raise { to: with(|level| level.0, |wire| field::level(wire)?) } => Raise(command::Raise) in "raise",
        NameImages {
            names: with(
                |names| names.iter().map(Into::into).collect(),
                |wire| field::list(wire, "names")?.into_iter().collect(),
            ),
        } => NameImages(command::NameImages) in "name_images",
        PutValueSet(put: message) => PutValueSet in "put_value_set",
        DeleteValueSet {
            set: required,
            at as at_unix_ms: newtype(Timestamp),
        } => DeleteValueSet(command::DeleteValueSet) in "delete_value_set",
        PutNamespace(put: message) => PutNamespace in "put_namespace",
        DeleteNamespace {
            name: parsed,
            at as at_unix_ms: newtype(Timestamp),
        } => DeleteNamespace(command::DeleteNamespace) in "delete_namespace",
        ClearNamespace {
            name: parsed,
            is_expired: same,
            at as at_unix_ms: newtype(Timestamp),
        } => ClearNamespace(command::ClearNamespace) in "clear_namespace",
        Volumes {
            change as kind: oneof,
            at as at_unix_ms: newtype(Timestamp),
        } => ChangeVolumes(v1::VolumeChange) in "change_volumes",
        PutOutbox(outbox: message) => PutOutbox in "put_outbox",
        Backups {
            change as kind: oneof,
            at as at_unix_ms: newtype(Timestamp),
        } => ChangeBackups(v1::BackupChange) in "change_backups",
        CheckNode {
            node: newtype(NodeId),
            running: optional,
            at as at_unix_ms: newtype(Timestamp),
        } => CheckNode(v1::CheckNode) in "check_node",
        Routing {
            change as kind: oneof,
            at as at_unix_ms: newtype(Timestamp),
        } => ChangeRouting(v1::RoutingChange) in "change_routing",
        @encode {
            Command::PushImage(PushChange::Put(image)) => command::Kind::PushImage(image.into()),
            Command::PushImage(PushChange::Pull(image)) => command::Kind::PullImage(image.into()),
            Command::PushImage(PushChange::Forget(image)) => command::Kind::ForgetImage(image.into()),
            Command::PushImage(PushChange::Remove { name, digest }) => {
                let removed = command::RemovePushedImage { name: Some(name.into()), digest: digest.to_string() };
                command::Kind::RemovePushedImage(removed)
            }
        }
        @decode {
            command::Kind::PushImage(image) => {
                Command::PushImage(PushChange::Put(image.try_into().within("push_image")?))
            }
            command::Kind::PullImage(image) => {
                Command::PushImage(PushChange::Pull(image.try_into().within("pull_image")?))
            }
            command::Kind::ForgetImage(image) => {
                Command::PushImage(PushChange::Forget(image.try_into().within("forget_image")?))
            }
            command::Kind::RemovePushedImage(removed) => Command::PushImage(PushChange::Remove {
                name: field::required(removed.name, "remove_pushed_image.name")?,
                digest: field::parsed(&removed.digest, "remove_pushed_image.digest")?,
            }),
        }
    }
}

impl From<(&String, &BTreeSet<Digest>)> for v1::ImageName {
    fn from((name, digests): (&String, &BTreeSet<Digest>)) -> Self {
        v1::ImageName { name: name.clone(), digests: digests.iter().map(Digest::to_string).collect() }
    }
}

impl TryFrom<v1::ImageName> for (String, BTreeSet<Digest>) {
    type Error = DecodeError;
    fn try_from(wire: v1::ImageName) -> Result<Self, DecodeError> {
        let digests = wire.digests.iter().map(|digest| field::parsed(digest, "digests"));
        Ok((wire.name, digests.collect::<Result<_, _>>()?))
    }
}

table::conversions! {
    PushedName as v1::PushedName {
        namespace: parsed,
        repository: same,
        tag: same,
    }

    PulledImage as v1::PulledImage {
        namespace: parsed,
        name: same,
        source: same,
        digest: parsed,
        pulled_at as pulled_at_unix_ms: newtype(Timestamp),
    }

    PushedImage as v1::PushedImage {
        name: required,
        digest: parsed,
        pushed_digest: parsed,
        manifests: map(parsed, parsed),
        platforms: with(
            |platforms| platforms.stored().map(ToString::to_string).collect(),
            |wire| crate::field::each_parsed(&wire, "platforms")?.into_iter().collect(),
        ),
        size_bytes: same,
        layers: map(parsed, same),
        pushed_at as pushed_at_unix_ms: newtype(Timestamp),
    }

    Apply as v1::command::Apply {
        service: required,
        labels: same,
        annotations: same,
        spec: required,
        hash: with(|hash| hash.0.to_vec().into(), |wire| field::hash(&wire)?),
        expects: optional_newtype(Version),
        release: same,
        stays_stopped: same,
        keeps_exposure: same,
        schedule_from as schedule_from_unix_ms: optional_newtype(Timestamp),
        author: optional,
        at as at_unix_ms: newtype(Timestamp),
    }

    ReplicaPlacement as v1::Placement {
        replica: newtype(ReplicaId),
        node: newtype(NodeId),
    }
}

impl From<&Step> for v1::Step {
    fn from(step: &Step) -> Self {
        use v1::step::{self as wire, Kind};
        let kind = match step {
            Step::Create { id, slot, revision, desired } => Kind::Create(wire::Create {
                id: id.0,
                slot: slot.get(),
                revision: revision.0,
                desired: v1::Desired::from(*desired).into(),
            }),
            Step::Start { id } => Kind::Start(wire::Start { id: id.0 }),
            Step::Stop { id, reason } => Kind::Stop(wire::Stop { id: id.0, reason: Some(reason.into()) }),
            Step::Forget { id } => Kind::Forget(wire::Forget { id: id.0 }),
            Step::Progressed { available } => Kind::Progressed(wire::Progressed { available: *available }),
            Step::Complete => Kind::Complete(wire::Complete {}),
            Step::RollBack { back_to, reason } => {
                Kind::RollBack(wire::RollBack { back_to: back_to.0, reason: reason.clone() })
            }
            Step::RolledBack => Kind::RolledBack(wire::RolledBack {}),
            Step::Pause { reason, cause } => {
                Kind::Pause(wire::Pause { reason: reason.clone(), cause: pause::to_wire(*cause) })
            }
            Step::Scripts(runs) => Kind::Scripts(runs.into()),
            Step::PauseByUser => Kind::PauseByUser(wire::PauseByUser {}),
            Step::Remove => Kind::Remove(wire::Remove {}),
            Step::Target { id, node } => {
                Kind::Target(wire::Target { id: id.0, node: node.map(|node| node.0) })
            }
            Step::Run(step) => Kind::Run(step.into()),
            Step::Stage(progress) => Kind::Stage(wire::Stage { progress: progress.as_ref().map(Into::into) }),
            Step::Repair { slot, reason } => {
                Kind::Repair(v1::event::Repaired { slot: slot.get(), reason: reason.clone() })
            }
            Step::Instruct(instruction) => Kind::Instruct(instruction.into()),
            Step::Maintenance(text) => Kind::Maintenance(wire::Maintenance { text: text.clone() }),
        };
        v1::Step { kind: Some(kind) }
    }
}

impl TryFrom<v1::Step> for Step {
    type Error = DecodeError;
    fn try_from(wire: v1::Step) -> Result<Self, DecodeError> {
        use v1::step::Kind;
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Create(create) => Step::Create {
                id: ReplicaId(create.id),
                slot: field::slot(create.slot)?,
                revision: RevisionNumber(create.revision),
                desired: field::value::<v1::Desired, _>(create.desired, "desired")?,
            },
            Kind::Start(start) => Step::Start { id: ReplicaId(start.id) },
            Kind::Stop(stop) => {
                Step::Stop { id: ReplicaId(stop.id), reason: field::required(stop.reason, "reason")? }
            }
            Kind::Forget(forget) => Step::Forget { id: ReplicaId(forget.id) },
            Kind::Progressed(progressed) => Step::Progressed { available: progressed.available },
            Kind::Complete(_) => Step::Complete,
            Kind::RollBack(back) => {
                Step::RollBack { back_to: RevisionNumber(back.back_to), reason: back.reason }
            }
            Kind::RolledBack(_) => Step::RolledBack,
            Kind::Pause(pause) => {
                Step::Pause { cause: pause::from_wire(pause.cause(), &pause.reason), reason: pause.reason }
            }
            Kind::Scripts(runs) => Step::Scripts(runs.try_into()?),
            Kind::PauseByUser(_) => Step::PauseByUser,
            Kind::Remove(_) => Step::Remove,
            Kind::Target(target) => Step::Target { id: ReplicaId(target.id), node: target.node.map(NodeId) },
            Kind::Run(step) => Step::Run(step.try_into().within("run")?),
            Kind::Stage(stage) => Step::Stage(field::optional(stage.progress, "stage.progress")?),
            Kind::Repair(repair) => {
                Step::Repair { slot: field::slot(repair.slot).within("repair")?, reason: repair.reason }
            }
            Kind::Instruct(instruction) => Step::Instruct(instruction.try_into().within("instruct")?),
            Kind::Maintenance(maintenance) => Step::Maintenance(maintenance.text),
        })
    }
}
