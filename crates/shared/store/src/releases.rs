//! The history: the stored releases and changes by hand. Each kind has its own two limits, so neither displaces the other.

use std::sync::Arc;

use model::{
    FailureKind, LastRelease, Name, PauseCause, Release, ReleaseState, ReplicaTemplate, Revision,
    RevisionNumber, RolloutPhase, Service, ServiceKey,
    rollout::{as_released, without_secrets},
};

use crate::{Changes, Outcome, State, earlier::Rule};

/// The number of services in all releases together.
const MAX_RELEASED_SERVICES: usize = 20_000;

impl State {
    pub const MAX_RELEASES_PER_NAMESPACE: usize = 50;

    pub fn release(&self, number: u64) -> Option<&Arc<Release>> {
        self.releases.get(&number)
    }

    /// Iterates over all releases and changes by hand, the oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Arc<Release>> {
        self.releases.values()
    }

    /// Iterates over all releases, the oldest first.
    pub fn releases(&self) -> impl DoubleEndedIterator<Item = &Arc<Release>> {
        self.history().filter(|release| release.by_hand.is_none())
    }

    pub fn open_releases(&self) -> impl DoubleEndedIterator<Item = &Arc<Release>> {
        self.open_releases.iter().filter_map(|number| self.release(*number))
    }

    /// Returns the newest release that has declared a service, or has changed its values.
    pub fn release_of(&self, service: &ServiceKey) -> Option<&Arc<Release>> {
        self.releases().rfind(|release| release.service(service).is_some())
    }

    /// Whether a later release has declared one of the services of this one.
    pub fn is_followed(&self, release: &Release) -> bool {
        let mut later = self.releases().rev().take_while(|it| it.number > release.number);
        later.any(|it| it.services.iter().any(|part| release.service(&part.key).is_some()))
    }

    /// Returns the failure of a revision in the last release of its service before the one with this number.
    pub fn failure_before(
        &self,
        number: u64,
        key: &ServiceKey,
        revision: RevisionNumber,
    ) -> Option<FailureKind> {
        let part = self.releases().rev().filter(|it| it.number < number).find_map(|it| it.service(key))?;
        Some(part.failure.as_ref().filter(|_| part.revision == revision)?.kind)
    }

    /// Whether the revision of a service has failed its rollout or its release.
    pub fn has_failed(&self, service: &Service) -> bool {
        let is_paused = matches!(
            service.rollout.phase,
            RolloutPhase::Paused { cause: PauseCause::Failure | PauseCause::ErrorRate, .. }
        );
        is_paused || self.failure_before(u64::MAX, &service.key, service.revision).is_some()
    }

    /// Whether the undo of its last release leaves a service as it is, because it is a script that has done its work.
    pub fn stays_as_script(&self, service: &Service) -> bool {
        let earlier = service.last_release.as_ref().and_then(|it| self.revision(&service.key, it.from?));
        earlier.is_some_and(|earlier| service.stays_as_script(earlier))
    }

    /// Whether the leader is writing the commands that take back a change of a service.
    pub(crate) fn is_being_taken_back(&self, service: &ServiceKey) -> bool {
        let mut failing = self.open_releases().filter(|release| release.state == ReleaseState::Failing);
        failing.any(|release| release.changes().any(|part| part.key == *service))
    }

    /// Iterates over the releases that a new one supersedes: it declares a service that they are changing, or any of
    /// their services if they change none.
    pub fn superseded_by(&self, new: &Release) -> impl Iterator<Item = &Arc<Release>> {
        self.open_releases().filter(move |old| {
            let has_changes = old.changes().next().is_some();
            let mut own = old.services.iter().filter(|part| part.is_changed() || !has_changes);
            old.state != ReleaseState::TakingBack && own.any(|part| new.service(&part.key).is_some())
        })
    }

    pub(crate) fn put_release(&mut self, release: Release) -> (Outcome, Changes) {
        match self.release(release.number).map(|known| known.state) {
            None => {
                let superseded = self.superseded_by(&release).filter(|_| release.by_hand.is_none());
                for old in Vec::from_iter(superseded.cloned()) {
                    self.insert_release(old.with_state(ReleaseState::Superseded, release.since));
                }
                self.make_room_for(&release);
            }
            Some(before) if !before.is_back() && self.follows(Rule::ChainHistory) => {
                self.mark_taken_back(&release);
            }
            Some(_) => {}
        }
        // Their rollouts may have waited for the commands of an earlier release.
        let services = release.services.iter().map(|part| part.key.clone()).collect();
        self.insert_release(release);
        (Outcome::Done, Changes { services, ..Changes::default() })
    }

    pub(crate) fn insert_release(&mut self, release: Release) {
        match release.is_over() {
            true => self.open_releases.remove(&release.number),
            false => self.open_releases.insert(release.number),
        };
        self.releases.insert(release.number, Arc::new(release));
    }

    /// Marks the revisions of a release that is back and of those that it has absorbed, also as they are after a restart
    /// or with new secrets. A revision that a later release has deployed belongs to that one.
    pub(crate) fn mark_taken_back(&mut self, release: &Release) {
        if !release.state.is_back() {
            return;
        }
        let absorbed = release.absorbed.iter().filter_map(|number| self.release(*number)).map(Arc::as_ref);
        let mut marked = Vec::new();
        for part in absorbed.chain([release]).flat_map(Release::changes) {
            let code = |number| Some(as_released(&self.revision(&part.key, number)?.template));
            let Some(runs) = self.service(&part.key).map(|service| service.revision) else { continue };
            let later = self.releases().filter(|later| later.number > release.number);
            let kept =
                Vec::from_iter(later.filter_map(|it| Some(it.service(&part.key)?.revision)).chain([runs]));
            let released = code(part.revision)
                .filter(|released| kept.iter().all(|it| code(*it).as_ref() != Some(released)));
            let is_meant = |number| number == part.revision || released.is_some() && code(number) == released;
            let revisions =
                self.revisions(&part.key).filter(|it| is_meant(it.number) && !kept.contains(&it.number));
            marked.extend(revisions.map(|revision| (part.key.clone(), revision.number)));
        }
        marked.into_iter().for_each(|(key, number)| self.set_taken_back(&key, number, true));
    }

    pub(crate) fn set_taken_back(&mut self, key: &ServiceKey, number: RevisionNumber, is_taken_back: bool) {
        if let Some(revision) = self.revision(key, number).filter(|it| it.is_taken_back != is_taken_back) {
            self.add_revision(key, Revision { is_taken_back, ..Revision::clone(revision) });
        }
    }

    /// See [`LastRelease::is_rotation`].
    pub(crate) fn is_rotation(&self, key: &ServiceKey, record: &LastRelease) -> bool {
        let template = |number| -> Option<ReplicaTemplate> {
            Some(without_secrets(&self.revision(key, number)?.template))
        };
        self.release(record.number).is_none_or(|entry| entry.by_hand.is_some())
            && record.replaced.is_none()
            && record.from.is_some_and(|from| from != record.to && template(from) == template(record.to))
    }

    /// A release counts for the namespace of its first service.
    fn make_room_for(&mut self, new: &Release) {
        let (mut in_namespace, mut services) = (1, new.services.len());
        for old in
            self.releases.clone().values().rev().filter(|old| old.by_hand.is_some() == new.by_hand.is_some())
        {
            let is_neighbour = old.named_namespaces().next() == new.named_namespaces().next();
            in_namespace += usize::from(is_neighbour);
            services += old.services.len().max(1);
            let is_surplus = is_neighbour && in_namespace > State::MAX_RELEASES_PER_NAMESPACE;
            if old.is_over() && (is_surplus || services > MAX_RELEASED_SERVICES) {
                self.releases.remove(&old.number);
            }
        }
    }

    pub(crate) fn forget_releases(&mut self, namespace: &Name) {
        for release in self.releases.clone().values() {
            if release.named_namespaces().all(|name| name == namespace) {
                self.releases.remove(&release.number);
                self.open_releases.remove(&release.number);
            }
        }
    }
}
