//! The kinds of requests, and the effect that each has on the committed state before it is acknowledged.
//!
//! A new kind does not compile without a row in the table. A test then fails until a plan sends it with success.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use consensus::format::Position;
use manager::{MemberRequest, NodeRequest, Request, RequestId, RunRequest, VolumeRequest};
use model::{Declaration, ObjectKey, RolloutPhase, Scheduling, Service, TransferPurpose, VolumeKey};
use store::{BackupChange, OidcChange, PushChange, RoutingChange, State, TrustChange};

use self::Sent::{Members, Write};
use crate::world::World;

#[derive(Debug)]
pub(crate) enum Sent {
    Write(Request),
    Members(MemberRequest),
}

#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// Each request, with the newest committed entry at the time at which it was sent.
    sent: BTreeMap<RequestId, (Sent, Position)>,
    pub(crate) accepted: BTreeSet<&'static str>,
}

impl World {
    pub(crate) fn expect_effect(&mut self, id: RequestId, request: Sent) {
        self.effects.sent.insert(id, (request, self.agreement.newest()));
    }

    /// Returns the committed states from the time at which a request was sent, and from now.
    pub(crate) fn states_around(&self, id: RequestId) -> Option<(State, State)> {
        let (_, since) = self.effects.sent.get(&id)?;
        Some((self.logs.state_at(*since)?.clone(), self.logs.state_at(self.agreement.newest())?.clone()))
    }

    /// Checks an acknowledged request. Other requests may have reversed its effect since, so any state counts that was
    /// the committed one while the user waited.
    pub(crate) fn check_effect(&mut self, id: RequestId) {
        let Some((request, since)) = self.effects.sent.remove(&id) else { return };
        let entries = std::iter::successors(Some(since), |at| self.agreement.committed_after(Some(*at)));
        let states = Vec::from_iter(entries.filter_map(|at| self.logs.state_at(at)));
        // The first pair has no change. It satisfies only idempotent requests, whose rows do not use `before`.
        let mut changes = states.first().into_iter().chain(&states).zip(&states);
        match changes.find_map(|(before, state)| kind_if_done(&request, before, state)) {
            Some(kind) => self.effects.accepted.extend([kind]),
            None => self.cx.violate("acknowledged requests have their effect", format!("{request:?}")),
        }
    }
}

/// Defines the match over all kinds together with their list, which therefore cannot miss one.
macro_rules! effects {
    ($before:ident, $state:ident; $($group:ident { $($kind:pat => $is_done:expr,)* })*) => {
        /// The patterns of all kinds of requests.
        pub const REQUEST_KINDS: &[&str] = &[$($(stringify!($kind),)*)*];

        /// Returns the kind of a request if the state shows its effect.
        fn kind_if_done(request: &Sent, $before: &State, $state: &State) -> Option<&'static str> {
            match request {
                $($($group($kind) => $is_done.then_some(stringify!($kind)),)*)*
            }
        }
    };
}

effects! {
    before, state;
    // Other checkers judge these: `history` by generations, `stages` by pauses, `availability` by the moved replicas.
    Write {
        Request::Apply { dry_run: true, .. } => true,
        Request::Undo { .. } => true,
        Request::Promote { .. } => true,
        Request::Rebalance(_) => true,
    }
    Write {
        Request::Apply { declarations, dry_run: false } => declarations.iter().all(|one| is_stored(state, one)),
        Request::Release { options, .. } => state.releases().any(|release| release.options.commit == options.commit),
        Request::Delete { objects } => objects.iter().all(|key| is_deleted(state, key)),
        Request::ClearNamespace { name, is_expired: false, .. } => state.is_clearing(name) || state.is_empty(name),
        Request::ClearNamespace { name, is_expired: true, .. } => state.preview(name).is_none(),
        Request::Scale { service, replicas } => state.service(service).is_some_and(|it| it.replicas() == *replicas),
        Request::UndoRelease { service, .. } => state.service(service).is_some_and(|it| is_taken_back(state, it)),
        Request::Restart { service } => before.service(service).zip(state.service(service))
            .is_some_and(|(old, new)| new.spec.template.restart_nonce > old.spec.template.restart_nonce),
        Request::Pause { service } =>
            state.service(service).is_some_and(|it| matches!(it.rollout.phase, RolloutPhase::Paused { .. })),
        Request::Abort { service, .. } => state.service(service).is_some_and(|it| it.revision != it.rollout.to),
        Request::Maintenance { service, wanted } => state.service(service).is_some_and(|it| it.maintenance == *wanted),
        Request::Instruct { service, instruction } =>
            before.service(service).zip(state.service(service)).is_some_and(|(old, new)| {
                new.instruction != old.instruction && new.instruction.operation == instruction.operation && !new.resumes
            }),
        Request::Run { service, request: RunRequest::Start { cause } } =>
            state.service(service).is_some_and(|it| it.runs.iter().any(|run| run.cause == *cause)),
        Request::Run { service, request: RunRequest::Cancel { .. } } =>
            state.service(service).is_some_and(|it| it.runs.active().all(|run| run.halt.is_some())),

        Request::Node { node, request: NodeRequest::Cordon { .. } } =>
            state.node(*node).is_some_and(|it| !it.scheduling.is_open()),
        Request::Node { node, request: NodeRequest::Uncordon } =>
            state.node(*node).is_some_and(|it| it.scheduling.is_open()),
        Request::Node { node, request: NodeRequest::PrepareReboot | NodeRequest::CancelReboot } =>
            state.node(*node).is_some_and(|it| it.reboot.is_some() || it.scheduling.is_open()),
        Request::Node { node, request: NodeRequest::RecordReboot(record) } =>
            state.node(*node).is_some_and(|it| it.reboot_record == *record),
        Request::Backup(BackupChange::Fetch { ids, node }) => ids.iter()
            .all(|(_, id)| state.volumes().expiry_of(model::CopyId(id ^ node.0)).is_some()),
        Request::Node { node, request: NodeRequest::Drain { .. } } =>
            state.node(*node).is_some_and(|it| matches!(it.scheduling, Scheduling::Draining { .. })),
        Request::Node { node, request: NodeRequest::Label { set, unset } } => state.node(*node).is_some_and(|it| {
            set.keys().chain(unset).all(|key| it.effective_labels().get(key) == set.get(key))
        }),
        Request::Node { node, request: NodeRequest::Ssh { address } } =>
            state.node(*node).is_some_and(|it| it.ssh_address.as_ref() == Some(address)),
        Request::Node { node, request: NodeRequest::Remove { .. } } => state.node(*node).is_none(),

        Request::Volume(VolumeRequest::Move { volume, .. }) =>
            new_transfer(before, state, volume) == Some(TransferPurpose::Move),
        Request::Volume(VolumeRequest::Cancel { volume }) => transfer(state, volume).is_none(),
        Request::Volume(VolumeRequest::Upload { copy }) => state.volumes().expiry_of(copy.id).is_some(),
        Request::Volume(VolumeRequest::Restore { volume, copy }) => state.volumes().next_copy(volume) == Some(*copy),
        Request::Volume(VolumeRequest::Remove { volume } | VolumeRequest::Retire { volume }) => state.volumes().get(volume).is_none(),
        Request::Volume(VolumeRequest::Adopt { volume, .. } | VolumeRequest::Empty { volume }) => state.volumes().get(volume)
            .is_some_and(|new| before.volumes().get(volume).is_none_or(|old| new.generation > old.generation)),
        // A copy on a removed node is only forgotten.
        Request::Volume(VolumeRequest::RemoveCopy { volume, copy }) => state.volumes().unwanted().any(|it| it.id == *copy)
            || state.volumes().get(volume).is_some_and(|it| it.copies().any(|it| it.id == *copy && state.node(it.node).is_none())),
        Request::Volume(VolumeRequest::Discard { copy }) =>
            state.volumes().is_unwanted(*copy) || state.node(copy.node).is_none(),

        Request::Backup(BackupChange::Configure { destination }) => state.backups().destination() == destination.as_ref(),
        Request::Backup(BackupChange::Import { part }) => part.backups().are_on() == state.backups().are_on()
            && part.services().all(|lost| state.service(&lost.key).is_some_and(|new| new.spec == lost.spec)),
        Request::Backup(BackupChange::Request { subjects } | BackupChange::Vanished { subjects }) => !state.backups().are_on()
            || subjects.iter().all(|it| state.backups().record(it).is_some_and(|it| it.requested.is_some())),
        Request::Backup(BackupChange::Ended { subjects, failure, .. }) =>
            subjects.iter().filter_map(|it| state.backups().record(it)).all(|it| it.failure.is_some() == failure.is_some()),
        Request::Backup(BackupChange::Restore { restores, lost }) => lost.is_none_or(|node| state.node(node).is_none())
            && restores.iter().all(|(subject, restore)| state.backups().restore(subject) == Some(restore)),
        Request::Backup(BackupChange::Restored { ids, failure, .. }) =>
            failure.is_some() || ids.keys().filter_map(|it| it.volume()).all(|key| state.has_data(key)),
        Request::Backup(BackupChange::CancelRestores { subjects }) =>
            subjects.iter().all(|it| state.backups().restore(it).is_none()),

        Request::Configure { node_lost_after } => state.settings().node_lost_after == *node_lost_after,
        Request::SetReplicaRange { range } => state.settings().replica_range == *range,
        Request::Record(events) => events.iter().all(|event| state.events().any(|it| **it == *event)),
        Request::PutOutbox(outbox) =>
            is(state.outbox(&outbox.receiver), outbox) || state.receiver(&outbox.receiver).is_none(),
        Request::PushImage(PushChange::Put(image)) =>
            state.pushed_images().get(&image.name).is_some_and(|it| it.digest == image.digest),
        Request::PushImage(PushChange::Forget(image)) => state.pulled_image(&image.namespace, &image.name).is_none(),
        Request::PushImage(PushChange::Remove { name, .. }) => state.pushed_images().get(name).is_none(),
        Request::PushImage(PushChange::Pull(image)) =>
            state.pulled_image(&image.namespace, &image.name).is_some_and(|pulled| pulled.digest == image.digest),

        Request::Routing(RoutingChange::Configure(settings)) => **state.routing().settings() == *settings,
        Request::Routing(RoutingChange::PutAccount(account)) => is(state.routing().account(&account.issuer), account),
        Request::Routing(RoutingChange::PutCertificate(new)) => is(state.routing().certificate(&new.host), new),
        Request::Routing(RoutingChange::RemoveCertificate(host)) => state.routing().certificate(host).is_none(),
        Request::Routing(RoutingChange::PutBlock(block)) => state.routing().blocks().contains(block),
        Request::Routing(RoutingChange::ConfirmName { name, .. }) => state.askers().candidates(name).is_empty(),
        Request::Routing(RoutingChange::KeepZone(new)) =>
            state.routing().kept_zone(&new.zone).is_some_and(|it| it.settings == *new),
        Request::Routing(RoutingChange::ReleaseZone(zone)) => state.routing().kept_zone(zone).is_none(),
        Request::Routing(RoutingChange::ReportZone { zone, status }) =>
            state.routing().kept_zone(zone).is_none_or(|it| it.status == *status),

        Request::Trust(TrustChange::Bootstrap { .. }) => state.trust().is_some(),
        Request::Trust(TrustChange::Rotate { trust, .. }) => state.trust().is_some_and(|it| it.bundle == trust.bundle),
        Request::Trust(TrustChange::ReportHost { host, trust }) =>
            state.trust().is_none_or(|it| it.hosts.get(host) == Some(trust)),
        Request::Trust(TrustChange::PutJoinToken { token, .. }) => is(state.join_token(token.id), token),
        Request::Trust(TrustChange::RemoveJoinToken { id }) => state.join_token(*id).is_none(),
        Request::Trust(TrustChange::PutAccessToken { token }) => is(state.access_token(token.id), token),
        Request::Trust(TrustChange::RemoveAccessToken { id }) => state.access_token(*id).is_none(),
        Request::Trust(TrustChange::Restrict { namespace, .. }) => state.is_used_by_ci(namespace),
        Request::Trust(TrustChange::PutRegistryLogin { login }) =>
            is(state.registry_login(&login.namespace, &login.registry), login),
        Request::Trust(TrustChange::RemoveRegistryLogin { namespace, registry }) =>
            state.registry_login(namespace, registry).is_none(),
        Request::Trust(TrustChange::PutReceiver { receiver }) => is(state.receiver(&receiver.key), receiver),
        Request::Trust(TrustChange::RemoveReceiver { key }) =>
            state.receiver(key).is_none() && state.outbox(key).is_none(),

        Request::Trust(TrustChange::Oidc(OidcChange::PutRule { rule, .. })) => is(state.oidc().rule(&rule.name), rule),
        Request::Trust(TrustChange::Oidc(OidcChange::RemoveRule { name })) =>
            state.oidc().rule(name).is_none() && state.logins(name).next().is_none(),
        Request::Trust(TrustChange::Oidc(OidcChange::PutKeys { issuer })) =>
            state.oidc().issuer(&issuer.url).is_none_or(|it| **it == *issuer),
        Request::Trust(TrustChange::Oidc(OidcChange::LogIn { token, .. })) => is(state.access_token(token.id), token),
        Request::Trust(TrustChange::Oidc(OidcChange::SetProvider { provider })) =>
            state.oidc().provider().map(|(issuer, _)| issuer) == provider.as_ref(),
        Request::Trust(TrustChange::Oidc(OidcChange::Prune { at })) =>
            state.access_tokens().all(|it| !it.is_login() || it.expires_at > Some(*at)),
    }
    Members {
        MemberRequest::Add { id, part, .. } => state.member(*id).is_some_and(|it| it.part == *part),
        MemberRequest::Announce { id, address, .. } => state.member(*id).is_some_and(|it| it.address == *address),
        MemberRequest::SetPart { member, part } => state.member(*member).is_some_and(|it| it.part == *part),
        // The state does not name the leader.
        MemberRequest::Transfer { .. } => true,
    }
}

fn is<T: PartialEq>(stored: Option<&Arc<T>>, expected: &T) -> bool {
    stored.is_some_and(|stored| **stored == *expected)
}

/// Returns the purpose of the active transfer of a volume.
fn transfer(state: &State, volume: &VolumeKey) -> Option<TransferPurpose> {
    state.volumes().transfer_of(volume).filter(|it| !it.has_failed()).map(|it| it.purpose)
}

/// Returns the purpose of a transfer that has just begun. It may have replaced another one.
fn new_transfer(before: &State, state: &State, volume: &VolumeKey) -> Option<TransferPurpose> {
    let [old, new] =
        [before, state].map(|state| state.volumes().transfer_of(volume).map(|last| &last.copies));
    transfer(state, volume).filter(|_| old != new)
}

fn is_taken_back(state: &State, service: &Service) -> bool {
    let history = Vec::from_iter(state.history().map(|entry| &**entry));
    let way = service.way_back(&history);
    let Some(change) = way.iter().find(|it| it.is_default()) else { return false };
    let release = change.record;
    let Some(earlier) = release.from.and_then(|from| state.revision(&service.key, from)) else {
        return false;
    };
    let has_settings = release.replaced.as_ref().is_none_or(|old| old.annotations == service.annotations);
    // An undo may pass over revisions that have not worked, to the last one that has.
    let is_stable = |it: &model::Revision| it.status == model::RevisionStatus::Stable;
    let last_stable = state.revisions(&service.key).rfind(|it| it.number <= earlier.number && is_stable(it));
    // Later values of secrets stay, in a revision of their own.
    let bare =
        |number| state.revision(&service.key, number).map(|it| model::rollout::without_secrets(&it.template));
    // A repeated undo leaves a service alone that a user has returned even further.
    let mut further =
        state.revisions(&service.key).filter(|it| it.number < earlier.number && change.is_back());
    if further.any(|it| bare(service.revision) == bare(it.number)) {
        return true;
    }
    let mut targets = [earlier].into_iter().chain(last_stable);
    targets.any(|it| bare(service.revision) == bare(it.number) && has_settings || service.was_script(it))
        || !service.spent_slots().is_empty()
}

fn is_stored(state: &State, declaration: &Declaration) -> bool {
    match declaration {
        Declaration::Service(new) => {
            state.service(&new.key).is_some_and(|it| it.annotations == new.annotations)
        }
        Declaration::ValueSet(new) => {
            state.value_sets().current(&new.key).map(|it| &it.values) == new.values.as_ref()
        }
        Declaration::Namespace(new) => state
            .namespace(&new.name)
            .is_some_and(|it| it.allowance == new.allowance && it.allow_from == new.allow_from),
    }
}

fn is_deleted(state: &State, key: &ObjectKey) -> bool {
    match key {
        ObjectKey::Service(key) => state.service(key).is_none_or(|it| it.deleting_since.is_some()),
        ObjectKey::ValueSet(key) => state.value_sets().get(key).is_none(),
        ObjectKey::Namespace(name) => state.namespace(name).is_none(),
    }
}
