//! The stored releases. Those that have ended are kept as a history, within two limits.

use std::sync::Arc;

use model::{Name, Release, ReleaseState, ServiceKey};

use crate::{Changes, Outcome, State};

/// The number of services in all releases together.
const MAX_RELEASED_SERVICES: usize = 20_000;

impl State {
    pub const MAX_RELEASES_PER_NAMESPACE: usize = 50;

    pub fn release(&self, number: u64) -> Option<&Arc<Release>> {
        self.releases.get(&number)
    }

    /// Iterates over all releases, the oldest first.
    pub fn releases(&self) -> impl DoubleEndedIterator<Item = &Arc<Release>> {
        self.releases.values()
    }

    pub fn open_releases(&self) -> impl DoubleEndedIterator<Item = &Arc<Release>> {
        self.open_releases.iter().filter_map(|number| self.release(*number))
    }

    /// Returns the newest release that has declared a service, or has changed its values.
    pub fn release_of(&self, service: &ServiceKey) -> Option<&Arc<Release>> {
        self.releases().rfind(|release| release.service(service).is_some())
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
        if self.release(release.number).is_none() {
            for old in Vec::from_iter(self.superseded_by(&release).cloned()) {
                self.insert_release(old.with_state(ReleaseState::Superseded, release.since));
            }
            self.make_room_for(&release);
        }
        // Their rollouts may have waited for the commands of an earlier release.
        let services = release.services.iter().map(|part| part.key.clone()).collect();
        self.insert_release(release);
        (Outcome::Done, Changes { services, ..Changes::default() })
    }

    pub(crate) fn insert_release(&mut self, release: Release) {
        match release.state.is_over() {
            true => self.open_releases.remove(&release.number),
            false => self.open_releases.insert(release.number),
        };
        self.releases.insert(release.number, Arc::new(release));
    }

    /// A release counts for the namespace of its first service.
    fn make_room_for(&mut self, new: &Release) {
        let (mut in_namespace, mut services) = (1, new.services.len());
        for old in self.releases.clone().values().rev() {
            let is_neighbour = old.named_namespaces().next() == new.named_namespaces().next();
            in_namespace += usize::from(is_neighbour);
            services += old.services.len();
            let is_surplus = is_neighbour && in_namespace > State::MAX_RELEASES_PER_NAMESPACE;
            if old.state.is_over() && (is_surplus || services > MAX_RELEASED_SERVICES) {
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
