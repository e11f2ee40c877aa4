//! A service: the spec that a user declared, and the revision and rollout that the cluster runs for it.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use crate::{
    AllowRule, AwaitedRun, BackupPolicy, CheckTimings, ContainerSpec, CountOrPercent, FeatureLevel,
    Generation, ImageVolumes, Instruction, LastRelease, LogSettings, Millis, Mode, Mount, Name, NodeLoss,
    ObjectKey, OnDrain, Overlap, PlacementRules, Repairs, ReplicaTemplate, Replication, RevisionNumber,
    Rollout, Route, RunCause, RunResult, Runs, Scale, Scaled, Schedule, ScriptRuns, ServiceKey, Shared,
    Strategy, Timestamp, Trigger, Version, exposure::Exposure,
};

/// The desired state of a service. The system never changes it: a rollback changes [`Service::revision`], not the spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSpec {
    pub mode: Mode,
    /// With `scale`, its maximum. [`Service::replicas`] is the present number.
    pub replicas: u32,
    pub scale: Option<Scale>,
    /// The idle time after which a replica sleeps.
    pub sleep_after: Option<Millis>,
    pub logs: LogSettings,
    pub update: UpdatePolicy,
    pub placement: PlacementRules,
    pub node_loss: NodeLoss,
    /// Services of the same namespace. New replicas of this service start only after the rollouts of those have ended.
    pub depends_on: Vec<Name>,
    /// Those in `depends_on` that only have to have started a replica of their current revision.
    pub depends_on_start: Vec<Name>,
    /// Those in `depends_on` that are awaited only until they fail or become unhealthy.
    pub depends_on_optional: Vec<Name>,
    /// The containers whose probes follow Docker's schedule.
    pub check_timing: CheckTimings,
    pub image_policy: ImagePolicy,
    pub image_volumes: ImageVolumes,
    pub container_files: ContainerFiles,
    /// Who may connect to the replicas. `None`: the rules of the namespace apply.
    pub allow_from: Option<Vec<AllowRule>>,
    pub on_drain: OnDrain,
    pub session_affinity: SessionAffinity,
    /// Whether the names of the service also lead to IPv6 addresses. Users have to choose this: clients prefer IPv6, and
    /// many programs listen on IPv4 only, or list their callers by IPv4 addresses.
    pub dual_stack: bool,
    /// Whether a node with ready replicas sends connections to those only, at published ports and the virtual address.
    pub prefer_local: bool,
    /// Whether connections go to replicas that are not ready while none is, except in planned gaps. Routes then use
    /// only those with [`crate::Fallback::Inconclusive`].
    pub serve_unready: bool,
    /// Whether routes use every [`crate::Fallback`] while no replica is ready.
    pub fail_open: bool,
    /// Whether 32-bit programs may create sockets with `socketcall`, whose families a filter cannot restrict.
    pub socketcall: bool,
    pub routes: Vec<Route>,
    /// Further names of the service for the replicas of its namespace, in lower case.
    pub aliases: Vec<String>,
    /// Services of any namespace with a common network may connect to each other, and find each other by name.
    pub networks: Vec<Name>,
    pub backup: BackupPolicy,
    pub repairs: Repairs,
    pub replication: Replication,
    /// A change to the template creates a new revision. Changes to other fields do not.
    pub template: Shared<ReplicaTemplate>,
}

impl ServiceSpec {
    pub const MAX_REPLICAS: u32 = 10_000;

    /// Returns a spec with one replica on any node, and without optional behaviour. Manifests have further defaults.
    pub fn new(template: ReplicaTemplate) -> ServiceSpec {
        ServiceSpec {
            mode: Mode::Replicated,
            replicas: 1,
            scale: None,
            sleep_after: None,
            logs: LogSettings::default(),
            update: UpdatePolicy::default(),
            placement: PlacementRules::default(),
            node_loss: NodeLoss::default(),
            depends_on: Vec::new(),
            depends_on_start: Vec::new(),
            depends_on_optional: Vec::new(),
            check_timing: CheckTimings::new(),
            image_policy: ImagePolicy::default(),
            image_volumes: ImageVolumes::default(),
            container_files: ContainerFiles::default(),
            allow_from: None,
            on_drain: OnDrain::default(),
            session_affinity: SessionAffinity::default(),
            dual_stack: false,
            prefer_local: false,
            serve_unready: false,
            fail_open: false,
            socketcall: false,
            routes: Vec::new(),
            aliases: Vec::new(),
            networks: Vec::new(),
            backup: BackupPolicy::default(),
            repairs: Repairs::default(),
            replication: Replication::default(),
            template: template.into(),
        }
    }

    /// Returns the spec with the template of another revision, and with the settings that this template needs: its names
    /// of ports, and stop-first if it may run only once per slot.
    ///
    /// A route stays if the template lacks its port. Without it, its requests could take a route with less protection.
    pub fn with_template(&self, template: ReplicaTemplate) -> ServiceSpec {
        let mut spec =
            ServiceSpec { routes: self.routes_for(&template), template: template.into(), ..self.clone() };
        spec.adapt_order();
        spec.sleep_after = spec.sleep_after.filter(|_| spec.sleep_obstacle().is_none());
        if !spec.has_members() && spec.template.on_partition == crate::OnPartition::Continue {
            spec.node_loss.recover_after = None;
        }
        let ServiceSpec { mode, allow_from, on_drain, check_timing, template, .. } = &mut spec;
        check_timing.retain(|name, _| template.containers().any(|container| container.name == *name));
        for rule in allow_from.iter_mut().flatten() {
            *rule = rule.for_ports(&self.template.ports, &template.ports);
        }
        if template.volumes().is_empty() && template.on_write_volumes().next().is_none() {
            *on_drain = OnDrain::Wait;
        }
        if let Mode::Job(job) = mode
            && template.own_volumes().next().is_some()
        {
            job.overlap = Overlap::Forbid;
        }
        spec
    }

    /// Whether several replicas with this template need one node for a shared volume, which rules out `one_per`.
    pub fn needs_one_node(&self, template: &ReplicaTemplate) -> bool {
        self.replicas > 1 && template.shared_volumes().next().is_some()
    }

    /// Iterates over the names of the settings that differ in `new`, apart from the number of replicas and the template.
    /// Events store these names, so all versions of wharf must return the same ones in the same order.
    pub fn changed_settings(&self, new: &ServiceSpec) -> impl Iterator<Item = &'static str> + use<> {
        // The pattern names every field, so that a new one does not compile without a name.
        let ServiceSpec {
            mode,
            replicas: _,
            scale,
            sleep_after,
            logs,
            update,
            placement,
            node_loss,
            depends_on,
            depends_on_start,
            depends_on_optional,
            check_timing,
            image_policy,
            image_volumes,
            container_files,
            allow_from,
            on_drain,
            session_affinity,
            dual_stack,
            prefer_local,
            serve_unready,
            fail_open,
            socketcall,
            routes,
            aliases,
            networks,
            backup,
            repairs,
            replication,
            template: _,
        } = self;
        let settings = [
            (*update != new.update, "update policy"),
            (*placement != new.placement, "placement"),
            (*node_loss != new.node_loss, "node loss policy"),
            (*depends_on != new.depends_on || *depends_on_start != new.depends_on_start, "dependencies"),
            (*on_drain != new.on_drain, "`onDrain`"),
            (*session_affinity != new.session_affinity, "session affinity"),
            (*dual_stack != new.dual_stack, "`dualStack`"),
            (*prefer_local != new.prefer_local, "`preferLocal`"),
            (*image_policy != new.image_policy, "image policy"),
            (*allow_from != new.allow_from, "network policy"),
            (*mode != new.mode, "job settings"),
            (*routes != new.routes, "routes"),
            (*aliases != new.aliases, "aliases"),
            (*serve_unready != new.serve_unready, "`serveUnready`"),
            (*fail_open != new.fail_open, "`failOpen`"),
            (*image_volumes != new.image_volumes, "`imageVolumes`"),
            (*networks != new.networks, "networks"),
            (*backup != new.backup, "backups"),
            (*container_files != new.container_files, "`containerFiles`"),
            (*depends_on_optional != new.depends_on_optional, "optional dependencies"),
            (*check_timing != new.check_timing, "`checkTiming`"),
            (*repairs != new.repairs, "repairs"),
            (*replication != new.replication, "replication"),
            (*socketcall != new.socketcall, "`socketcall`"),
            (*scale != new.scale, "`scale`"),
            (*sleep_after != new.sleep_after, "`sleepAfter`"),
            (*logs != new.logs, "`logs`"),
        ];
        settings.into_iter().filter_map(|(differs, name)| differs.then_some(name))
    }

    /// Iterates over the objects without which new replicas cannot start, or the routes do not work.
    pub fn required_objects(&self, namespace: &Name) -> impl Iterator<Item = ObjectKey> {
        let service =
            |name: &Name| ObjectKey::Service(ServiceKey { namespace: namespace.clone(), name: name.clone() });
        let sets = self.template.value_refs().map(|used| ObjectKey::ValueSet(used.set(namespace)));
        let of_routes = self.value_sets_of_routes(namespace).map(ObjectKey::ValueSet);
        self.depends_on.iter().chain(&self.placement.with).map(service).chain(sets).chain(of_routes)
    }

    /// Whether a name is that of one of its further containers, or one of its aliases.
    pub fn is_also_called(&self, name: &Name) -> bool {
        let is_container = self.template.containers().any(|container| container.name == *name);
        (is_container && name.as_str() != "main")
            || self.aliases.iter().any(|alias| alias.replace(['_', '.'], "-") == name.as_str())
    }

    /// Returns the lowest feature level that knows all fields in use.
    pub fn needs(&self) -> FeatureLevel {
        // The pattern names every field, so that a new one does not compile without a decision about its level.
        let ServiceSpec {
            mode: _,
            replicas: _,
            scale: _,
            sleep_after: _,
            logs: _,
            update,
            placement: _,
            node_loss: _,
            depends_on: _,
            depends_on_start: _,
            depends_on_optional: _,
            check_timing: _,
            image_policy: _,
            image_volumes: _,
            container_files: _,
            allow_from: _,
            on_drain: _,
            session_affinity: _,
            dual_stack: _,
            prefer_local: _,
            serve_unready: _,
            fail_open: _,
            socketcall: _,
            routes: _,
            aliases: _,
            networks: _,
            backup: _,
            repairs: _,
            replication: _,
            template,
        } = self;
        if update.forbid_downgrade.is_empty() { template.needs() } else { FeatureLevel::LEVEL_27 }
    }

    /// Returns the cause of the run that a rollout can wait for. `None` for jobs that do not run for a change.
    pub fn rollout_cause(&self) -> Option<RunCause> {
        match self.mode.as_job().map(|job| &job.trigger) {
            None => Some(RunCause::PreDeploy),
            Some(Trigger::Change) => Some(RunCause::Change),
            // The apply starts this run, so there is no request with a key.
            Some(Trigger::Attach) => Some(RunCause::Attached { key: 0 }),
            Some(Trigger::Request | Trigger::Schedule(_)) => None,
        }
    }

    /// Whether the first rollout of the spec begins with a run.
    pub fn begins_with_run(&self) -> bool {
        self.rollout_cause()
            .is_some_and(|cause| cause != RunCause::PreDeploy || !self.template.pre_deploy.is_empty())
    }

    pub fn is_job(&self) -> bool {
        self.mode.as_job().is_some()
    }

    pub fn schedule(&self) -> Option<&Schedule> {
        match &self.mode.as_job()?.trigger {
            Trigger::Schedule(schedule) => Some(schedule),
            Trigger::Change | Trigger::Request | Trigger::Attach => None,
        }
    }
}

/// When an apply resolves image references to digests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImagePolicy {
    /// With every apply. A tag that has moved creates a new revision.
    #[default]
    Always,
    /// Only if the reference in the manifest has changed.
    Keep,
    /// Only if the cluster has no image under the name. So a push, a load or a pull takes effect with the next apply.
    Missing,
    /// Like `Missing`, but the apply is refused if the cluster has no image under the name.
    Never,
}

impl ImagePolicy {
    /// Whether a name means the image that was last pushed, loaded or pulled under it.
    pub fn takes_last(self) -> bool {
        matches!(self, ImagePolicy::Missing | ImagePolicy::Never)
    }
}

/// The fate of the files that a container has written outside its mounts, when its program ends and starts again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContainerFiles {
    #[default]
    Discard,
    /// The files last as long as their replica.
    Keep,
}

/// How the connections of one client are distributed over the ready replicas, at the virtual address of the service and
/// at its published ports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SessionAffinity {
    /// Each connection goes to the next replica.
    #[default]
    None,
    /// All connections from one address go to the same replica while it is ready.
    ClientAddress,
}

/// How a rollout replaces the replicas of one revision with those of the next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdatePolicy {
    /// How many replicas may exist beyond `replicas` during a rollout. A percentage is rounded up.
    pub max_surge: CountOrPercent,
    /// How many of `replicas` may be unavailable during a rollout. A percentage is rounded down.
    pub max_unavailable: CountOrPercent,
    pub order: UpdateOrder,
    /// Whether a single replica that listens on no port stops first in spite of start-first. It may be a scheduler.
    pub runs_alone: bool,
    /// Whether start-first still applies once a volume with `onWrite` exists.
    pub overlaps_with_data: bool,
    /// How long a new replica must be ready before it counts as available.
    pub min_ready: Millis,
    /// How long the replicas of a rollout must stay ready before it completes. Unlike `min_ready`, it delays nothing else.
    pub watch: Millis,
    /// The time from the start of a replica's containers until it must be ready. After that, the replica has failed.
    /// Pulling images does not count.
    pub healthy_deadline: Millis,
    /// The rollout has failed if no further replica becomes available within this time.
    pub progress_deadline: Millis,
    pub on_failure: OnFailure,
    /// Whether the rollout waits without a deadline for a running program that may be upgrading its data.
    pub await_upgrades: bool,
    /// Whether a second exit also fails the first rollout, unless a service in `depends_on_start` is starting.
    pub fail_fast: bool,
    /// The volumes, folders and NFS exports that older images may use after newer ones, by their names or mount paths.
    pub allow_downgrade: Vec<String>,
    /// Those in which a change of any file keeps older images away, not only one of a database. This list wins.
    pub forbid_downgrade: Vec<String>,
    pub strategy: Strategy,
}

impl UpdatePolicy {
    /// Whether a program can change the data of a mount in a way that an older image does not understand.
    pub fn may_upgrade(&self, mount: &Mount) -> bool {
        mount.keeps_writes() && (!is_listed(mount, &self.allow_downgrade) || self.guards_all_files(mount))
    }

    pub fn guards_all_files(&self, mount: &Mount) -> bool {
        is_listed(mount, &self.forbid_downgrade)
    }

    /// Iterates over such mounts in the containers of `new` that have another image in `earlier`.
    pub fn upgraded_mounts<'a>(
        &'a self,
        new: &'a ReplicaTemplate,
        earlier: &'a ReplicaTemplate,
    ) -> impl Iterator<Item = &'a Mount> {
        let has_other_image = |new: &&ContainerSpec| {
            earlier.containers().any(|old| old.name == new.name && old.image.digest != new.image.digest)
        };
        new.containers().filter(has_other_image).flat_map(|new| &new.mounts).filter(|it| self.may_upgrade(it))
    }
}

fn is_listed(mount: &Mount, list: &[String]) -> bool {
    list.iter().any(|text| mount.is_volume_called(text) || mount.target() == text.trim_end_matches('/'))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateOrder {
    /// The new replica of a slot is ready before the old one stops. Needs a `max_surge` of at least 1.
    StartFirst,
    /// The old replica of a slot has ended before the new one starts. Needs a `max_unavailable` of at least 1.
    StopFirst,
}

/// The reaction to a failed rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// Roll back to the last stable revision, or pause if there is none.
    Rollback,
    /// Keep the current replicas until a user applies the service again or undoes the rollout.
    Pause,
    /// Continue with the other slots.
    Continue,
}

impl Default for UpdatePolicy {
    fn default() -> UpdatePolicy {
        UpdatePolicy {
            max_surge: CountOrPercent::Percent(25),
            max_unavailable: CountOrPercent::Count(0),
            order: UpdateOrder::StartFirst,
            runs_alone: false,
            overlaps_with_data: false,
            min_ready: Millis::from_secs(5),
            watch: Millis::ZERO,
            healthy_deadline: Millis::from_secs(300),
            progress_deadline: Millis::from_secs(600),
            on_failure: OnFailure::Rollback,
            await_upgrades: false,
            fail_fast: false,
            allow_downgrade: Vec::new(),
            forbid_downgrade: Vec::new(),
            strategy: Strategy::Rolling,
        }
    }
}

/// A service or job in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub key: ServiceKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub spec: Shared<ServiceSpec>,
    /// Set if the spec has a `scale`.
    pub scaled: Option<Scaled>,
    pub generation: Generation,
    /// The index of the Raft entry that last changed the service or one of its replicas. A reconcile plan is only valid
    /// for the version it was made from.
    pub version: Version,
    pub created_at: Timestamp,
    /// The desired revision of the replicas. After a rollback it differs from that of `spec`.
    pub revision: RevisionNumber,
    /// The current rollout, or the result of the last one.
    pub rollout: Rollout,
    /// Set when a user deletes the service. It is removed once its replicas have stopped.
    pub deleting_since: Option<Timestamp>,
    /// The address at which replicas reach the service. `None` if the cluster's address range has no room for it.
    /// No plan depends on it, so a change keeps the version.
    pub virtual_address: Option<Ipv4Addr>,
    pub runs: Runs,
    pub scripts: Option<ScriptRuns>,
    /// It is not part of the spec, so that a deploy during the maintenance does not end it.
    pub maintenance: Option<crate::Maintenance>,
    pub instruction: Instruction,
    /// Whether a deploy has followed a stop or a pause, which then ends as soon as the dependencies allow it.
    pub resumes: bool,
    /// `None` if the last deploy is older than such records.
    pub last_release: Option<LastRelease>,
    /// The guards that a release has loosened. They apply while a revision that it replaces can answer, in any service.
    pub replaced_exposure: Option<Arc<Exposure>>,
    /// Lasts until the next clean stop of that program. No plan depends on it, so a change keeps the version.
    pub killed: Option<crate::KilledProgram>,
}

impl Service {
    /// The annotation of a job that runs one command for a service of its namespace. Its value is the name of that
    /// service, and rules that admit the service as a caller also admit the job.
    pub const RUN_OF: &str = "wharf/run-of";
    /// The annotation that names the group within which `--prune` deletes. Configs and secrets have it too.
    pub const APPLICATION: &str = "wharf/application";

    /// Returns the service that [`Service::RUN_OF`] names.
    pub fn run_of(&self) -> Option<ServiceKey> {
        let name = self.annotations.get(Service::RUN_OF).filter(|_| self.spec.is_job())?.parse().ok()?;
        Some(ServiceKey { namespace: self.key.namespace.clone(), name })
    }

    /// Returns the IPv6 form of the virtual address if the service is dual-stack.
    pub fn virtual_ipv6_address(&self) -> Option<Ipv6Addr> {
        self.virtual_address.filter(|_| self.spec.dual_stack).map(subnet::ipv6_address)
    }

    /// Returns the desired number of replicas: 0 for a service that is being deleted.
    pub fn wanted(&self) -> u32 {
        if self.deleting_since.is_some() { 0 } else { self.replicas() }
    }

    /// Whether the service is meant to have running replicas: it is no job, and is not scaled to 0, halted or deleted.
    pub fn should_serve(&self) -> bool {
        let has_slots = match self.spec.mode {
            Mode::Replicated => self.replicas() > 0,
            Mode::Global => true,
            Mode::Job(_) => false,
        };
        has_slots && self.deleting_since.is_none() && self.halt().is_none()
    }

    /// Whether the rollout of a job has ended with a run that may have done its work, and must not be repeated unasked.
    pub fn awaits_unknown_run(&self) -> bool {
        let Some(AwaitedRun::Created(number)) = self.rollout.awaited_run else { return false };
        self.spec.mode.as_job().is_some_and(|job| !job.retry_unknown)
            && self.runs.get(number).is_some_and(|run| run.result() == Some(RunResult::Unknown))
    }

    /// Returns when the last rollout or run began. Failures of nodes before that may have been repaired.
    pub fn tried_at(&self) -> Timestamp {
        let of_run = self.runs.kept.last().map(|run| run.created_at);
        self.rollout.started_at.max(of_run.unwrap_or_default())
    }

    /// Iterates over the services in `depends_on`, which are in the same namespace.
    pub fn dependencies(&self) -> impl Iterator<Item = ServiceKey> {
        let key = |name: &Name| ServiceKey { namespace: self.key.namespace.clone(), name: name.clone() };
        self.spec.depends_on.iter().map(key)
    }
}
