//! An apply of manifests with its application: the planned changes, the new owners and the objects to prune.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use client::Client;
use manifest::Manifests;
use model::{Declaration, ServiceKey, Volume};
use serde_json::Value as Json;

use super::{
    Expected, Mode,
    application::{Application, Ownership, keep_owners},
    declare,
    inventory::Inventory,
    plan::Plan,
    prune::Pruning,
};
use crate::{
    args::Waiting,
    exit::{Code, Failure},
    output::{plan::Detail, report, say},
    verbs::previews,
    wait::{self, WaitTarget},
};

pub struct Deployment {
    pub(super) plan: Plan,
    application: Application,
    /// The origins to record.
    origins: BTreeMap<ServiceKey, String>,
    /// The state before the apply.
    known: Inventory,
    /// `None` without `--prune`.
    pruning: Option<Pruning>,
    expected: Option<Expected>,
    /// Printed after the warnings of the plan.
    pub(super) warnings: Vec<String>,
}

impl Deployment {
    /// Plans without changing anything. `expected` is the service that the manifests change, if they were made from it.
    /// The images in `unbuilt` need not exist.
    pub(super) async fn plan(
        client: &mut Client,
        manifests: Manifests,
        options: &Ownership,
        mut expected: Option<Expected>,
        unbuilt: &[String],
    ) -> Result<Deployment, Failure> {
        let mut declared = manifests.objects;
        if options.prune && declared.iter().all(|object| matches!(object, Declaration::Namespace(_))) {
            let message =
                "--prune needs manifests with a service, job, config or secret; nothing was changed";
            return Err(Failure::new(message).help("delete a whole application with `wharf delete -f FILE`"));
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
        let plan = super::plan(client, declared, &mut expected, unbuilt).await;
        let plan = plan.map_err(|failure| pruning.iter().fold(failure, |failure, it| it.explain(failure)))?;
        let (mut origins, changed) = (options.origins.clone(), plan.changed_services());
        origins.retain(|key, _| options.takes_over || changed.contains(key));
        Ok(Deployment { plan, origins, application, known, pruning, expected, warnings: Vec::new() })
    }

    pub fn changed_services(&self) -> BTreeSet<ServiceKey> {
        self.plan.changed_services()
    }

    /// Describes the changes, the deletions and the notes.
    pub fn describe(&self, detail: Detail) -> Result<String, Failure> {
        let deletions = self.pruning.as_ref().map(|pruning| pruning.describe(&self.known));
        Ok(self.plan.describe(detail)? + &deletions.unwrap_or_default() + &self.notes())
    }

    /// Returns lines about new owners and about objects that are not pruned.
    pub fn notes(&self) -> String {
        let mut text = self.application.describe_adoptions(&self.known);
        if let Some(pruning) = &self.pruning {
            text += &pruning.describe_remains(&self.known);
            if self.application.is_new {
                text += "nothing is pruned, because none of these objects belongs to an application yet\n";
            }
        }
        text
    }

    /// The changes and deletions as a list with an item for each object.
    pub fn json(&self) -> Result<Json, Failure> {
        let deletions = self.pruning.iter().flat_map(|pruning| pruning.json(&self.known));
        Ok(self.plan.json()?.into_iter().chain(deletions).collect())
    }

    pub fn has_changes(&self) -> Result<bool, Failure> {
        Ok(self.plan.has_changes()? || self.deletions().is_some())
    }

    pub fn print_warnings(&self) -> Result<(), Failure> {
        self.plan.print_warnings()?;
        super::warn_of(&self.warnings);
        Ok(())
    }

    fn deletions(&self) -> Option<&Pruning> {
        self.pruning.as_ref().filter(|pruning| !pruning.deleted.is_empty())
    }

    /// Prints the plan and applies the manifests, without pruning. Returns the targets to wait for.
    pub(super) async fn apply(&mut self, client: &mut Client) -> Result<Vec<WaitTarget>, Failure> {
        let text = self.describe(Detail::Summary)?;
        if !text.is_empty() {
            say(text.trim_end());
        }
        self.print_warnings()?;
        let mut declared = self.plan.declarations();
        for service in declared.iter_mut().filter_map(Declaration::as_service_mut) {
            service
                .annotations
                .extend(self.origins.remove(&service.key).map(|it| (Volume::ORIGIN.to_owned(), it)));
        }
        self.application.record(&mut declared);
        let adopted = |key: &_| self.application.changes_owner(key);
        let namespaces = declared.iter().map(|object| object.key().namespace().clone()).collect();
        let done = declare(client, declared, Mode::Apply, &mut self.expected, &[]).await?;
        let targets = done.report_done(&self.plan, adopted)?;
        previews::note_expiry(client, namespaces).await;
        Ok(targets)
    }

    /// Applies the manifests and then prunes. With `--wait`, it prunes only after all rollouts have succeeded.
    pub(super) async fn execute(mut self, client: &mut Client, waiting: &Waiting) -> Result<Code, Failure> {
        let targets = self.apply(client).await?;
        let began = Instant::now();
        let result = wait::if_requested(client, targets, waiting).await;
        let Some(pruning) = self.deletions() else { return result };
        if !matches!(result, Ok(Code::Done)) {
            report(match result {
                Ok(Code::AwaitsPromotion) => "nothing was pruned; repeat the command after the promotion\n",
                Ok(_) | Err(_) => "nothing was pruned, because the apply has not succeeded\n",
            });
            return result;
        }
        let deleting = pruning.execute(client, &self.application, &self.plan.declarations()).await;
        let targets = deleting.map_err(|failure| {
            failure.help("the manifests were applied; repeat the command to delete the listed objects")
        })?;
        let timeout = waiting.timeout.saturating_sub(began.elapsed());
        wait::if_requested(client, targets, &Waiting { timeout, ..*waiting }).await
    }
}
