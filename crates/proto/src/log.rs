//! Conversions of commands in the Raft log and of their steps.

use std::collections::BTreeSet;

use model::{Digest, Millis, NodeId, PushedImage, PushedName, ReplicaId, RevisionNumber, Timestamp, Version};
use store::{Apply, Command, PushChange, ReplicaPlacement, Step};

use crate::{
    certificate,
    error::{DecodeError, Within},
    field, table, v1, volumes,
};

impl From<&Command> for v1::Command {
    fn from(command: &Command) -> Self {
        use v1::command::{
            ChangeNode, Configure, Delete, DeleteNamespace, DeleteValueSet, Kind, NameImages, Place,
            Progress, Raise, Record, Register, RemovePushedImage, Scale, SetReplicaRange, Undo,
        };
        let kind = match command {
            Command::Apply(apply) => Kind::Apply(apply.into()),
            Command::Delete { service, at } => {
                Kind::Delete(Delete { service: Some(service.into()), at_unix_ms: at.0 })
            }
            Command::Scale { service, replicas, at } => {
                Kind::Scale(Scale { service: Some(service.into()), replicas: *replicas, at_unix_ms: at.0 })
            }
            Command::Undo { service, to, author, at } => {
                let author = author.as_ref().map(Into::into);
                Kind::Undo(Undo { service: Some(service.into()), to: to.0, author, at_unix_ms: at.0 })
            }
            Command::Register { info, at } => {
                Kind::Register(Register { info: Some(info.into()), at_unix_ms: at.0 })
            }
            Command::Place { placements, at } => Kind::Place(Place {
                placements: placements.iter().map(Into::into).collect(),
                at_unix_ms: at.0,
            }),
            Command::Progress { service, based_on, steps, at } => Kind::Progress(Progress {
                service: Some(service.into()),
                based_on: based_on.0,
                steps: steps.iter().map(Into::into).collect(),
                at_unix_ms: at.0,
            }),
            Command::Record { events } => {
                Kind::Record(Record { events: events.iter().map(Into::into).collect() })
            }
            Command::Node { node, change, at } => {
                Kind::ChangeNode(ChangeNode { node: node.0, change: Some(change.into()), at_unix_ms: at.0 })
            }
            Command::Configure { node_lost_after, at } => {
                Kind::Configure(Configure { node_lost_after_ms: node_lost_after.0, at_unix_ms: at.0 })
            }
            Command::SetReplicaRange { range, at } => {
                Kind::SetReplicaRange(SetReplicaRange { range: Some((*range).into()), at_unix_ms: at.0 })
            }
            Command::PutMember { member } => Kind::PutMember(member.into()),
            Command::Trust(change) => Kind::ChangeTrust(change.into()),
            Command::Raise { to } => Kind::Raise(Raise { to: to.0 }),
            Command::NameImages { names } => {
                Kind::NameImages(NameImages { names: names.iter().map(Into::into).collect() })
            }
            Command::PushImage(PushChange::Put(image)) => Kind::PushImage(image.into()),
            Command::PushImage(PushChange::Remove { name, digest }) => {
                Kind::RemovePushedImage(RemovePushedImage {
                    name: Some(name.into()),
                    digest: digest.to_string(),
                })
            }
            Command::PutValueSet(put) => Kind::PutValueSet(put.into()),
            Command::DeleteValueSet { set, at } => {
                Kind::DeleteValueSet(DeleteValueSet { set: Some(set.into()), at_unix_ms: at.0 })
            }
            Command::PutNamespace(put) => Kind::PutNamespace(put.into()),
            Command::DeleteNamespace { name, at } => {
                Kind::DeleteNamespace(DeleteNamespace { name: name.to_string(), at_unix_ms: at.0 })
            }
            Command::ClearNamespace { name, is_expired, at } => {
                let (name, is_expired) = (name.to_string(), *is_expired);
                Kind::ClearNamespace(v1::command::ClearNamespace { name, is_expired, at_unix_ms: at.0 })
            }
            Command::Volumes { change, at } => Kind::ChangeVolumes(volumes::change_to_wire(change, *at)),
            Command::PutOutbox(outbox) => Kind::PutOutbox(outbox.into()),
            Command::Routing { change, at } => Kind::ChangeRouting(certificate::change_to_wire(change, *at)),
        };
        v1::Command { kind: Some(kind) }
    }
}

impl TryFrom<v1::Command> for Command {
    type Error = DecodeError;
    fn try_from(wire: v1::Command) -> Result<Self, DecodeError> {
        use v1::command::Kind;
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Apply(apply) => Command::Apply(apply.try_into().within("apply")?),
            Kind::Delete(delete) => Command::Delete {
                service: field::required(delete.service, "delete.service")?,
                at: Timestamp(delete.at_unix_ms),
            },
            Kind::Scale(scale) => Command::Scale {
                service: field::required(scale.service, "scale.service")?,
                replicas: scale.replicas,
                at: Timestamp(scale.at_unix_ms),
            },
            Kind::Undo(undo) => Command::Undo {
                service: field::required(undo.service, "undo.service")?,
                to: RevisionNumber(undo.to),
                author: field::optional(undo.author, "undo.author")?,
                at: Timestamp(undo.at_unix_ms),
            },
            Kind::Register(register) => Command::Register {
                info: field::required(register.info, "register.info")?,
                at: Timestamp(register.at_unix_ms),
            },
            Kind::Place(place) => Command::Place {
                placements: field::list(place.placements, "place.placements")?,
                at: Timestamp(place.at_unix_ms),
            },
            Kind::Progress(progress) => Command::Progress {
                service: field::required(progress.service, "progress.service")?,
                based_on: Version(progress.based_on),
                steps: field::list(progress.steps, "progress.steps")?,
                at: Timestamp(progress.at_unix_ms),
            },
            Kind::Record(record) => Command::Record { events: field::list(record.events, "record.events")? },
            Kind::ChangeNode(changed) => Command::Node {
                node: NodeId(changed.node),
                change: field::required(changed.change, "change_node.change")?,
                at: Timestamp(changed.at_unix_ms),
            },
            Kind::Configure(configure) => Command::Configure {
                node_lost_after: Millis(configure.node_lost_after_ms),
                at: Timestamp(configure.at_unix_ms),
            },
            Kind::SetReplicaRange(set) => Command::SetReplicaRange {
                range: field::required(set.range, "set_replica_range.range")?,
                at: Timestamp(set.at_unix_ms),
            },
            Kind::PutMember(member) => Command::PutMember { member: member.try_into().within("put_member")? },
            Kind::ChangeTrust(change) => Command::Trust(change.try_into().within("change_trust")?),
            Kind::Raise(raise) => Command::Raise { to: field::level(raise.to).within("raise")? },
            Kind::NameImages(named) => {
                let names: Vec<(String, BTreeSet<Digest>)> = field::list(named.names, "name_images.names")?;
                Command::NameImages { names: names.into_iter().collect() }
            }
            Kind::PushImage(image) => {
                Command::PushImage(PushChange::Put(image.try_into().within("push_image")?))
            }
            Kind::RemovePushedImage(removed) => Command::PushImage(PushChange::Remove {
                name: field::required(removed.name, "remove_pushed_image.name")?,
                digest: field::parsed(&removed.digest, "remove_pushed_image.digest")?,
            }),
            Kind::PutNamespace(put) => Command::PutNamespace(put.try_into().within("put_namespace")?),
            Kind::ClearNamespace(clear) => Command::ClearNamespace {
                name: field::parsed(&clear.name, "clear_namespace.name")?,
                is_expired: clear.is_expired,
                at: Timestamp(clear.at_unix_ms),
            },
            Kind::DeleteNamespace(delete) => Command::DeleteNamespace {
                name: field::parsed(&delete.name, "delete_namespace.name")?,
                at: Timestamp(delete.at_unix_ms),
            },
            Kind::PutValueSet(put) => Command::PutValueSet(put.try_into().within("put_value_set")?),
            Kind::DeleteValueSet(delete) => Command::DeleteValueSet {
                set: field::required(delete.set, "delete_value_set.set")?,
                at: Timestamp(delete.at_unix_ms),
            },
            Kind::PutOutbox(outbox) => Command::PutOutbox(outbox.try_into().within("put_outbox")?),
            Kind::ChangeRouting(wire) => certificate::change_from_wire(wire).within("change_routing")?,
            Kind::ChangeVolumes(wire) => {
                let (change, at) = volumes::change_from_wire(wire).within("change_volumes")?;
                Command::Volumes { change, at }
            }
        })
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

    PushedImage as v1::PushedImage {
        name: required,
        digest: parsed,
        pushed_digest: parsed,
        manifests: with(
            |all| all.iter().map(|(digest, platform)| (digest.to_string(), platform.to_string())).collect(),
            |wire| wire
                .iter()
                .map(|(digest, platform)| {
                    Ok((field::parsed(digest, "manifests")?, field::parsed(platform, "manifests")?))
                })
                .collect::<Result<_, crate::DecodeError>>()?,
        ),
        platforms: with(
            |platforms| platforms.stored().map(ToString::to_string).collect(),
            |wire| crate::field::each_parsed(&wire, "platforms")?.into_iter().collect(),
        ),
        size_bytes: same,
        layers: with(
            |layers| layers.iter().map(|(digest, bytes)| (digest.to_string(), *bytes)).collect(),
            |wire| wire
                .into_iter()
                .map(|(digest, bytes)| field::parsed(&digest, "layers").map(|digest| (digest, bytes)))
                .collect::<Result<_, _>>()?
        ),
        pushed_at as pushed_at_unix_ms: newtype(Timestamp),
    }

    Apply as v1::command::Apply {
        service: required,
        labels: same,
        annotations: same,
        spec: required,
        hash: with(|hash| hash.0.to_vec().into(), |wire| field::hash(&wire)?),
        expects: optional_newtype(Version),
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
            Step::Pause { reason } => Kind::Pause(wire::Pause { reason: reason.clone() }),
            Step::Scripts(runs) => Kind::Scripts(runs.into()),
            Step::PauseByUser => Kind::PauseByUser(wire::PauseByUser {}),
            Step::Remove => Kind::Remove(wire::Remove {}),
            Step::Target { id, node } => {
                Kind::Target(wire::Target { id: id.0, node: node.map(|node| node.0) })
            }
            Step::Run(step) => Kind::Run(step.into()),
            Step::Stage(progress) => Kind::Stage(wire::Stage { progress: progress.as_ref().map(Into::into) }),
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
            Kind::Pause(pause) => Step::Pause { reason: pause.reason },
            Kind::Scripts(runs) => Step::Scripts(runs.try_into()?),
            Kind::PauseByUser(_) => Step::PauseByUser,
            Kind::Remove(_) => Step::Remove,
            Kind::Target(target) => Step::Target { id: ReplicaId(target.id), node: target.node.map(NodeId) },
            Kind::Run(step) => Step::Run(step.try_into().within("run")?),
            Kind::Stage(stage) => Step::Stage(field::optional(stage.progress, "stage.progress")?),
            Kind::Maintenance(maintenance) => Step::Maintenance(maintenance.text),
        })
    }
}
