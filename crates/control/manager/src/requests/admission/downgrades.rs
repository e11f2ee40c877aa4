//! Refuses a deploy, an undo or an abort that starts an older image on a database that a newer one may have changed.
//!
//! An image is older if an earlier revision had it. Others cannot be compared.

use std::sync::Arc;

use model::{Downgrades, ObjectKey, ReplicaTemplate, Revision, Service, ServiceKey};
use store::{ReportedCopies, State};

use crate::{Codec, DataError, Manager, RequestError, requests::Change};

impl<C: Codec> Manager<C> {
    /// The undo of a release has made its own decision about each service.
    pub(super) fn check_downgrades(&self, change: &Change, after: &State) -> Result<(), RequestError> {
        let keys = change.objects.iter().filter_map(|(key, _)| ObjectKey::as_service(key));
        let is_refused = |service: &&Arc<Service>| {
            gets_older_image(self.proposed_copies(), after, service)
                && !self.may_downgrade(&change.downgrades, service)
        };
        let services = keys.filter(|_| !change.is_undo).filter_map(|key| self.proposed_state().service(key));
        let refused: Vec<ServiceKey> =
            services.filter(is_refused).map(|service| service.key.clone()).collect();
        if refused.is_empty() { Ok(()) } else { Err(DataError::NeedsDowngrade(refused).into()) }
    }

    /// A site that is down during its rollout counts as failed. Other services may be upgrading their data then.
    pub(crate) fn may_downgrade(&self, downgrades: &Downgrades, service: &Service) -> bool {
        let ReportedCopies { state, observed } = self.proposed_copies();
        let is_down_site = || {
            let mut reports = state.replicas_of(&service.key).filter_map(|it| observed.replica(it.id));
            state.is_site(service)
                && !service.rollout.phase.is_over()
                && reports.all(|seen| seen.ready_since.is_none())
        };
        downgrades.names(&service.key) || downgrades.failed && (state.has_failed(service) || is_down_site())
    }
}

fn gets_older_image(copies: ReportedCopies<'_>, after: &State, old: &Service) -> bool {
    let (before, key) = (copies.state, &old.key);
    let Some(new) = after.service(key) else { return false };
    let Some((present, next)) = before.target_template(old).zip(after.target_template(new)) else {
        return false;
    };
    // During the stages of a rollout, the older image has never left the data.
    if old.revision == new.revision || store::baseline(old).is_some() {
        return false;
    }
    let with_images_of = |template: &ReplicaTemplate| {
        let is_like =
            |it: &&Arc<Revision>| new.spec.update.upgraded_mounts(&it.template, template).next().is_none();
        Vec::from_iter(before.revisions(key).filter(is_like))
    };
    let first = with_images_of(present).first().map(|it| it.number);
    let same = with_images_of(next);
    let Some(earlier) = same.last().filter(|_| Some(same[0].number) < first) else { return false };
    // The new file may allow it.
    let service = Service { spec: new.spec.clone(), ..Service::clone(old) };
    copies.newer_data(&service, earlier).is_some()
}
