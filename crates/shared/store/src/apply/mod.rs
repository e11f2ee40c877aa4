//! Execution of commands: those of users ([`user`]), those of the leader ([`leader`]), changes of nodes by either
//! ([`node`]), changes of the CA and of tokens ([`trust`]), of configs and secrets ([`value_sets`]), of volumes
//! ([`volumes`], [`transfers`], [`members`], [`recoveries`]), of namespaces ([`namespaces`], [`namespace_contents`]), of runs ([`runs`]), of stages
//! ([`stages`]), of proxies and certificates ([`routing`]), and of backups ([`backups`], [`import`], [`after_restore`]).

mod after_restore;
mod backup_ages;
mod backups;
mod import;
mod kept_zones;
mod leader;
mod members;
mod namespace_contents;
mod namespaces;
mod node;
mod recoveries;
mod restores;
mod routing;
mod runs;
mod scaling;
mod stages;
mod transfers;
mod trust;
mod user;
mod value_sets;
mod volumes;

use std::{collections::BTreeSet, sync::Arc};

use model::{
    Event, EventKind, Member, Name, NodeId, Protocol, ReplicaId, RevisionNumber, ServiceKey, Timestamp,
    TokenId, ValueSetKey, Version, VolumeKey,
};

pub use stages::{baseline, has_switched};

use crate::{Command, PushChange, PushedImages, State};

/// The objects that a command has changed, and that the leader has to reconcile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub services: BTreeSet<ServiceKey>,
    pub replicas: BTreeSet<ReplicaId>,
    pub nodes: BTreeSet<NodeId>,
    /// Replicas that were removed from the state.
    pub forgotten: BTreeSet<ReplicaId>,
}

/// The result of a command, for its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Created { revision: RevisionNumber },
    Changed { revision: RevisionNumber, rollout: bool },
    Unchanged { revision: RevisionNumber },
    Deleted,
    Done,
}

/// Why a command was rejected. It has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    #[error("there is no service {0}")]
    NoService(ServiceKey),
    #[error("service {0} is being deleted; apply it again once it is gone")]
    Deleting(ServiceKey),
    #[error(
        "service {service} has no revision {revision}; `wharf rollout history {service}` lists those that are kept"
    )]
    NoRevision { service: ServiceKey, revision: RevisionNumber },
    /// `by` is `None` for a caller who may not see that service.
    #[error("service {service} cannot publish port {port}/{}: {}", .protocol.as_str(), publisher(.service, .by))]
    PortTaken { service: ServiceKey, protocol: Protocol, port: u16, by: Option<ServiceKey> },
    #[error(
        "service {service} was changed meanwhile (version {is}, expected {expected}); look at it and try again"
    )]
    Conflict { service: ServiceKey, is: Version, expected: Version },
    #[error(
        "{service} exists as a {is}, and cannot become a {wanted}: delete it first, or choose another name"
    )]
    OtherMode { service: ServiceKey, is: &'static str, wanted: &'static str },
    #[error("{service} is a {is}, which has no number of replicas to change")]
    NotScalable { service: ServiceKey, is: &'static str },
    /// A reconcile plan is outdated. The leader makes a new one.
    #[error("the plan for service {service} is out of date")]
    Stale { service: ServiceKey },
    #[error("there is no node {0}")]
    NoNode(NodeId),
    #[error(
        "node {node} ({name}) is neither down nor drained, and {replicas} of its replicas would stop at once; \
         `wharf node drain {name}` replaces them first, --force removes it all the same"
    )]
    NodeInUse { node: NodeId, name: Name, replicas: u32 },
    #[error("join token {0} was used or revoked at the same time; try again")]
    TokenChanged(TokenId),
    #[error(
        "there is an access token {0} already; revoke it with `wharf token revoke {0}`, or give the new one another name"
    )]
    TokenNameTaken(Name),
    #[error("the rule or the access token of this job was changed during the login; log in again")]
    LoginChanged,
    #[error("the cluster's CA was changed at the same time; check its status and try again")]
    AuthorityChanged,
    #[error(
        "there are too many pushed images: a cluster takes {}, of which {} can be of one namespace; remove some with \
         `wharf image prune` or `wharf image rm`",
        PushedImages::MAX_NAMES,
        PushedImages::MAX_NAMES_PER_NAMESPACE
    )]
    TooManyPushedImages,
    #[error(
        "there are too many receivers: the cluster and each namespace take {}, and all namespaces together {}; remove \
         one with `wharf notify rm`",
        State::MAX_RECEIVERS_PER_SCOPE,
        State::MAX_NAMESPACE_RECEIVERS
    )]
    TooManyReceivers,
    #[error("there is no {0}")]
    NoValueSet(ValueSetKey),
    #[error(
        "{set} is in use by {}: remove it from the manifest first, or delete everything together",
        services(.users)
    )]
    ValueSetInUse { set: ValueSetKey, users: Vec<ServiceKey> },
    #[error("namespace {0} has no settings")]
    NoNamespace(Name),
    #[error(
        "namespace {namespace} still has {}: delete everything together, or keep the namespace and remove `allowFrom` from \
         its manifest, which lets everybody connect to them",
        services(.remaining)
    )]
    NamespaceInUse { namespace: Name, remaining: Vec<ServiceKey> },
    #[error("there are too many namespaces: a cluster takes {}; delete some", State::MAX_NAMESPACES)]
    TooManyNamespaces,
    #[error("namespace {0} is being deleted with everything in it; try again when its replicas have stopped")]
    NamespaceClearing(Name),
    #[error(
        "{preview} would be a further preview of namespace {parent}, whose `previews.max` is {max}: `wharf get \
         namespaces` lists the previews, and `wharf delete namespace NAME --all` deletes one"
    )]
    TooManyPreviews { preview: Name, parent: Name, max: u32 },
    #[error(
        "namespace {parent} still has previews, such as {preview}, which would lose their limits: delete each with \
         `wharf delete namespace NAME --all`, or declare it to keep it; `previews.max: 0` prevents new ones"
    )]
    HasPreviews { parent: Name, preview: Name },
    #[error("namespace {0} is not a preview that has expired")]
    NotExpired(Name),
    #[error("there is no volume {0}; `wharf volume ls` lists all")]
    NoVolume(VolumeKey),
    #[error(
        "volume {volume} is in use by {}: {}", services(.by), release_volume(.by)
    )]
    VolumeInUse { volume: VolumeKey, by: Vec<ServiceKey> },
    #[error(
        "service {service} cannot mount volume {volume}: service {by} uses it; write `shared: true` at the mounts of both \
         to give them the same files, or choose another name"
    )]
    VolumeTaken { service: ServiceKey, volume: Name, by: ServiceKey },
    #[error(
        "volume {0} is being copied already; `wharf volume ls` shows the progress, and `wharf volume cancel {0}` ends it"
    )]
    VolumesTransferring(VolumeKey),
    #[error("the restore was cancelled or replaced meanwhile")]
    RestoreEnded,
    #[error(
        "a lost cluster is recovered into an empty one, and this one has {0}; check the context with `wharf whoami`. If \
         the recovery has begun already, `wharf backup status` shows its progress"
    )]
    NotEmpty(String),
}

fn publisher(service: &ServiceKey, by: &Option<ServiceKey>) -> String {
    match by {
        // A project whose folder was renamed would start without its data after a deletion.
        Some(by) if by.namespace != service.namespace => format!(
            "service {by} does; choose another port, or deploy with `-n {}` if that is the same project",
            by.namespace
        ),
        Some(by) => format!("service {by} does; choose another port or delete that service"),
        None => "a service of another namespace does; choose another port".to_owned(),
    }
}

fn release_volume(users: &[ServiceKey]) -> &'static str {
    match users {
        [_] => "delete the service first, or remove the mount from its manifest",
        _ => "delete them first, or remove the mount from their manifests",
    }
}

fn services(keys: &[ServiceKey]) -> String {
    let names: Vec<String> = keys.iter().map(ServiceKey::to_string).collect();
    format!("{} {}", if keys.len() == 1 { "service" } else { "the services" }, names.join(", "))
}

impl State {
    /// Executes the command in the log entry `version`. A rejected command changes only the version and the time.
    pub fn apply(&mut self, version: Version, command: Command) -> Result<(Outcome, Changes), Rejected> {
        assert!(version > self.version, "log entries are applied in order, each once");
        self.version = version;
        self.decided_at = command.at().or(self.decided_at);
        let (outcome, mut changes) = self.keeping_restrictions(command, State::execute_in_namespace)?;
        changes.merge(self.end_handovers());
        let namespaces = BTreeSet::from_iter(changes.services.iter().map(|key| &key.namespace));
        if !namespaces.is_empty() {
            self.note_writers(|volume| namespaces.contains(&volume.key.namespace));
        }
        Ok((outcome, changes))
    }

    fn execute(&mut self, command: Command) -> Result<(Outcome, Changes), Rejected> {
        match command {
            Command::Apply(apply) => {
                let (key, at, has_members) = (apply.service.clone(), apply.at, apply.spec.has_members());
                let before = self.service(&key).map(|service| service.revision);
                let mut applied = self.apply_service(apply);
                if has_members && let Ok((_, changes)) = &mut applied {
                    changes.merge(self.enrol_volumes(&key, at));
                }
                applied.inspect(|(outcome, _)| {
                    if !matches!(outcome, Outcome::Unchanged { .. }) {
                        self.await_backups(&key, before)
                    }
                    // The user has chosen another of the revisions that a restored state has.
                    let chosen = self.service(&key).map(|it| it.revision).filter(|it| Some(*it) != before);
                    if chosen.is_some_and(|revision| self.explain_outdated(&key, revision).is_some()) {
                        self.forget_outdated(&key);
                    }
                })
            }
            Command::Delete { service, at } => self.delete_service(service, at),
            Command::Scale { service, replicas, at } => self.scale(service, replicas, at),
            Command::Undo { service, to, with_secrets, skips_run, author, at } => {
                self.undo(service, to, with_secrets, skips_run, author, at)
            }
            Command::Register { info, at } => Ok(self.register(info, at)),
            Command::Place { placements, at } => Ok(self.place(placements, at)),
            Command::Progress { service, based_on, steps, at } => self.progress(service, based_on, steps, at),
            Command::Record { events } => {
                for event in events {
                    self.note_stop(&event);
                    self.record(event);
                }
                Ok((Outcome::Done, Changes::default()))
            }
            Command::Node { node, change, at } => self.change_node(node, change, at),
            Command::Configure { node_lost_after, at } => Ok(self.configure(node_lost_after, at)),
            Command::SetReplicaRange { range, at } => Ok(self.set_replica_range(range, at)),
            Command::PutMember { member } => Ok(self.put_member(member)),
            Command::Trust(change) => self.change_trust(change),
            Command::Raise { to } => Ok((Outcome::Done, self.raise(to))),
            Command::NameImages { names } => {
                names.into_iter().for_each(|(name, digests)| self.image_names.put(name, digests));
                Ok((Outcome::Done, Changes::default()))
            }
            Command::PushImage(PushChange::Put(image)) => {
                self.put_pushed(image)?;
                Ok((Outcome::Done, Changes::default()))
            }
            Command::PushImage(PushChange::Pull(image)) => {
                self.put_pulled(image);
                Ok((Outcome::Done, Changes::default()))
            }
            Command::PushImage(PushChange::Forget(image)) => {
                self.forget_pulled(&image.namespace, |_, known| known.name == image.name);
                Ok((Outcome::Done, Changes::default()))
            }
            Command::PushImage(PushChange::Remove { name, digest }) => {
                self.remove_pushed(&name, &digest);
                Ok((Outcome::Done, Changes::default()))
            }
            Command::PutValueSet(put) => self.put_value_set(put),
            Command::DeleteValueSet { set, at: _ } => self.delete_value_set(set),
            Command::PutNamespace(put) => self.put_namespace(put),
            Command::DeleteNamespace { name, at: _ } => self.delete_namespace(name),
            Command::ClearNamespace { name, is_expired, at } => self.clear_namespace(name, is_expired, at),
            Command::Volumes { change, at } => self.change_volumes(change, at),
            Command::Routing { change, at } => Ok(self.change_routing(change, at)),
            Command::PutRelease(release) => Ok(self.put_release(release)),
            Command::PutHandovers { namespace, handovers } => Ok(self.put_handovers(&namespace, handovers)),
            Command::PutOutbox(outbox) => Ok(self.put_outbox(outbox)),
            Command::Backups { change, at } => self.change_backups(change, at),
            Command::CheckNode { node, running, at } => Ok(self.check_node(node, running, at)),
        }
    }

    /// Stores a member. The leader has already checked the change, because only it knows which members are reachable.
    fn put_member(&mut self, member: Member) -> (Outcome, Changes) {
        self.members.insert(member.id, Arc::new(member));
        (Outcome::Done, Changes::default())
    }

    fn record_service_event(&mut self, at: Timestamp, service: &ServiceKey, kind: EventKind) {
        self.record(Event { at, service: Some(service.clone()), kind });
    }
}

impl Changes {
    fn of_service(key: &ServiceKey) -> Changes {
        Changes { services: BTreeSet::from([key.clone()]), ..Changes::default() }
    }

    fn merge(&mut self, other: Changes) {
        let Changes { services, nodes, replicas, forgotten } = other;
        self.services.extend(services);
        self.nodes.extend(nodes);
        self.replicas.extend(replicas);
        self.forgotten.extend(forgotten);
    }
}
