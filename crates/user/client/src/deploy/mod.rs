//! An apply of manifests with its application: the planned changes, the new owners and the objects to prune.
//!
//! Start at [`Deployment::plan`]. The caller shows the plan, applies it, waits for the rollouts, and then prunes.

mod plan;
mod service_change;

mod application;
mod inventory;
mod prune;
#[cfg(test)]
mod prune_tests;

mod dry_run;
mod exposure;
mod hidden_domains;

use std::collections::{BTreeMap, BTreeSet};

use manifest::Manifests;
use model::{Declaration, ObjectKey, ServiceKey, Volume};
use proto::v1;

pub use self::{
    application::{ANNOTATION, Ownership},
    plan::{NamespaceChange, Plan},
    service_change::{Comparison, ServiceChange},
};
use self::{
    application::{Application, keep_owners},
    inventory::Inventory,
    prune::Pruning,
};
use crate::{Client, Error, amend::Expected};

#[derive(Debug)]
pub struct Deployment {
    pub plan: Plan,
    pub application: Application,
    /// The origins to record.
    origins: BTreeMap<ServiceKey, String>,
    /// The state before the apply.
    pub known: Inventory,
    /// `None` without `--prune`.
    pub pruning: Option<Pruning>,
    expected: Option<Expected>,
    /// The warnings of the caller, which follow those of the plan.
    pub warnings: Vec<String>,
    /// The scripts that the caller runs again after the apply.
    pub started_later: BTreeSet<ServiceKey>,
    /// `None` for a change of single fields, which is no release.
    pub release: Option<model::ReleaseOptions>,
    /// The apply fails with a conflict if a later release than this one has deployed a commit.
    pub newest_known_release: Option<u64>,
}

impl Deployment {
    /// Plans without changing anything. `expected` is the service that the manifests change, if they were made from it.
    /// The images in `unbuilt` need not exist.
    pub async fn plan(
        client: &mut Client,
        manifests: Manifests,
        options: &Ownership,
        mut expected: Option<Expected>,
        unbuilt: &[String],
    ) -> Result<Deployment, Error> {
        let mut declared = manifests.objects;
        if options.prune && declared.iter().all(|object| matches!(object, Declaration::Namespace(_))) {
            let message =
                "--prune needs manifests with a service, job, config or secret; nothing was changed";
            return Err(Error::new(message).help("delete a whole application with `wharf delete -f FILE`"));
        }
        let known = match options.prune {
            true => Inventory::all(client).await?,
            false => Inventory::around(client, &declared).await?,
        };
        let application = Application::of(&declared, &known, options)?;
        let mut pruning = options.prune.then(|| Pruning::of(&application, &declared, &known));
        if let Some(pruning) = &mut pruning {
            pruning.find_volumes(client).await?;
        }
        keep_owners(&mut declared, &known);
        pruning.iter().for_each(|pruning| pruning.name_predecessors(&mut declared));
        let plan = match dry_run::plan(client, declared.clone(), &mut expected, unbuilt).await {
            Ok(plan) => plan,
            Err(failure) if application.is_new && failure.reason == Some(v1::Reason::Conflict) => {
                let neighbours = Inventory::of_neighbours(client, &declared).await?;
                let help = Application::rename_advice(&declared, &neighbours).or(failure.help);
                return Err(Error { help, ..failure });
            }
            Err(failure) => return Err(pruning.iter().fold(failure, |failure, it| it.explain(failure))),
        };
        let (mut origins, changed) = (options.origins.clone(), plan.changed_services());
        origins.retain(|key, _| options.takes_over || changed.contains(key));
        Ok(Deployment {
            plan,
            origins,
            application,
            known,
            pruning,
            expected,
            warnings: Vec::new(),
            started_later: BTreeSet::new(),
            release: None,
            newest_known_release: None,
        })
    }

    /// Iterates over the objects that [`Deployment::prune`] is to delete.
    pub fn deletions(&self) -> impl Iterator<Item = &ObjectKey> {
        self.pruning.iter().flat_map(|pruning| &pruning.deleted)
    }

    /// Returns the services and jobs that only `--prune` would delete.
    pub async fn left_out(&self, client: &mut Client) -> Result<Vec<ServiceKey>, Error> {
        if self.pruning.is_some() || self.application.is_new {
            return Ok(Vec::new());
        }
        let declared = self.plan.declarations();
        let known = Inventory::of_neighbours(client, &declared).await?;
        let obsolete = Pruning::of(&self.application, &declared, &known).deleted;
        Ok(obsolete.iter().filter_map(ObjectKey::as_service).cloned().collect())
    }

    /// Returns the options with which the leader takes back a failure, and prunes after a success.
    pub fn atomic(&self, timeout: model::Millis) -> model::Atomic {
        let mut atomic = model::Atomic { timeout, ..Default::default() };
        for key in self.deletions().cloned() {
            match key {
                ObjectKey::Service(key) => atomic.pruned_services.push(key),
                ObjectKey::ValueSet(key) => atomic.pruned_sets.push(key),
                ObjectKey::Namespace(_) => {}
            }
        }
        atomic
    }

    /// Whether a service that is to be pruned hands routes over. It has to stay until its successor serves.
    pub fn replaces_routed_service(&self) -> bool {
        let is_pruned = |service| self.deletions().any(|key| key.as_service() == Some(service));
        self.plan.services.iter().any(|service| service.changes_routes() && is_pruned(&service.key))
    }

    pub fn has_changes(&self) -> bool {
        self.plan.has_changes() || self.deletions().next().is_some()
    }

    /// Applies the manifests, without pruning. Returns the completed changes.
    pub async fn apply(&mut self, client: &mut Client) -> Result<Plan, Error> {
        let mut declared = self.plan.declarations();
        for service in declared.iter_mut().filter_map(Declaration::as_service_mut) {
            let origin = self.origins.get(&service.key).cloned();
            service.annotations.extend(origin.map(|it| (Volume::ORIGIN.to_owned(), it)));
        }
        self.application.record(&mut declared);
        let options = v1::ApplyRequest {
            brief: true,
            release: self.release.as_ref().map(Into::into),
            newest_known_release: self.newest_known_release,
            ..Default::default()
        };
        let mut done = Plan::request(client, declared, &options, &mut self.expected).await?;
        done.complete(&self.plan, |key| self.application.changes_owner(&key));
        Ok(done)
    }

    /// Deletes those of the [`Deployment::deletions`] that are still obsolete. Returns what has become of them.
    pub async fn prune(&self, client: &mut Client) -> Result<Pruning, Error> {
        let Some(pruning) = &self.pruning else { return Ok(Pruning::default()) };
        pruning.execute(client, &self.application, &self.plan.declarations()).await
    }
}
