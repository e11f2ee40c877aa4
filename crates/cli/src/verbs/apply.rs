//! `wharf apply`: prints the planned changes, and applies the manifests.

use std::fmt::Display;

use client::{Client, query, status::decoded};
use manifest::{Manifest, Manifests, NamespaceManifest, ValueSetManifest};
use model::{Generation, RevisionNumber, Service, ServiceKey, ServiceSpec, Version};
use owo_colors::OwoColorize;
use proto::{
    allow_from_to_wire,
    reason::reason,
    v1::{
        self, Reason, apply_result::Outcome, service_declaration::Amendment, value_set_declaration::Values,
    },
    values_to_wire,
};
use serde_json::Value as Json;

use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    host::ports,
    manifests,
    output::{
        plan::{self as changes, Detail},
        report, say,
    },
    wait::{self, WaitTarget},
};

pub async fn run(global: &Global, args: args::Apply) -> Result<Code, Failure> {
    let manifests = manifests::read_named(global, args.manifests)?;
    let client = &mut connect(global).await?;
    if args.dry_run {
        let plan = plan(client, manifests, &mut None).await?;
        say(plan.describe(Detail::Fields)?.trim_end());
        plan.warn_of_port_obstacles()?;
        say("dry run: nothing was changed".dimmed());
        return Ok(Code::Done);
    }
    let targets = apply(client, manifests, None).await?;
    wait::if_requested(client, targets, &args.waiting).await
}

/// A service as it was read for a change of single fields. The change is refused if another user has changed the service
/// since, or if it was rolled back.
#[derive(Clone, Debug)]
pub struct Expected {
    key: ServiceKey,
    generation: Generation,
    revision: RevisionNumber,
    version: Version,
    /// The images that are resolved again. The others keep their digests.
    pub new_images: Vec<String>,
}

impl From<&Service> for Expected {
    fn from(service: &Service) -> Expected {
        let Service { generation, revision, version, .. } = *service;
        Expected { key: service.key.clone(), generation, revision, version, new_images: Vec::new() }
    }
}

impl Expected {
    /// Whether only the progress of a rollout has changed the service since. Then its new version is expected from now on.
    async fn follow(&mut self, client: &mut Client) -> Result<bool, Failure> {
        let now = query::service(client, &self.key).await?.service;
        let is_same = now.generation == self.generation && now.revision == self.revision;
        let has_progressed = is_same && now.version != self.version;
        self.version = now.version;
        Ok(has_progressed)
    }
}

/// Prints the changes and applies them. Returns the targets to wait for. `expected` is the service that the manifests
/// change, if they were made from it.
pub async fn apply(
    client: &mut Client,
    manifests: Manifests,
    mut expected: Option<Expected>,
) -> Result<Vec<WaitTarget>, Failure> {
    let expected = &mut expected;
    let plan = plan(client, manifests, expected).await?;
    let text = plan.describe(Detail::Summary)?;
    if !text.is_empty() {
        say(text.trim_end());
    }
    plan.warn_of_port_obstacles()?;
    let applied = declare(client, &plan.manifests, Mode::Apply, expected).await?;
    applied.namespaces.iter().for_each(|result| say(changes::namespace_done(result)));
    applied.value_sets.iter().try_for_each(|result| changes::value_set_done(result).map(say))?;
    let services = applied.results.into_iter().chain(applied.affected);
    services
        .map(|result| {
            say(changes::done(&result)?);
            target(result)
        })
        .collect()
}

/// Manifests with the changes that applying them would make.
pub struct Plan {
    manifests: Manifests,
    changes: v1::ApplyResponse,
}

impl Plan {
    /// Describes all changes: first namespaces, then configs and secrets, then the services of the manifests, then
    /// services that only use a changed config or secret. A summary leaves out unchanged objects.
    pub fn describe(&self, detail: Detail) -> Result<String, Failure> {
        let is_summary = detail == Detail::Summary;
        let mut text = String::new();
        for (manifest, result) in self.manifests.namespaces.iter().zip(&self.changes.namespaces) {
            if !is_summary || result.outcome() != Outcome::Unchanged {
                text.push_str(&changes::namespace(manifest, result)?);
            }
        }
        for result in &self.changes.value_sets {
            if !is_summary || result.outcome() != Outcome::Unchanged {
                text.push_str(&changes::value_set(result)?);
            }
        }
        for (manifest, result) in self.manifests.services.iter().zip(&self.changes.results) {
            if !is_summary || changes::differs(result) {
                text.push_str(&changes::plan(manifest, result, detail)?);
            }
        }
        for result in &self.changes.affected {
            text.push_str(&changes::affected(result)?);
        }
        Ok(text)
    }

    /// The changes as a list with an item for each object, in the order of [`Plan::describe`].
    pub fn json(&self) -> Result<Json, Failure> {
        let v1::ApplyResponse { results, value_sets, affected, namespaces } = &self.changes;
        let namespaces = self.manifests.namespaces.iter().zip(namespaces);
        let namespaces = namespaces.map(|(manifest, result)| changes::namespace_json(manifest, result));
        let value_sets = value_sets.iter().map(changes::value_set_json);
        let services = self.manifests.services.iter().zip(results);
        let services = services.map(|(manifest, result)| changes::service_json(Some(manifest), result));
        let affected = affected.iter().map(|result| changes::service_json(None, result));
        namespaces.chain(value_sets).chain(services).chain(affected).collect()
    }

    pub fn has_changes(&self) -> Result<bool, Failure> {
        let v1::ApplyResponse { results, value_sets, affected, namespaces } = &self.changes;
        let mut differs =
            !affected.is_empty() || value_sets.iter().any(|result| result.outcome() != Outcome::Unchanged);
        differs |= namespaces.iter().any(|result| result.outcome() != Outcome::Unchanged);
        for (manifest, result) in self.manifests.services.iter().zip(results) {
            differs |= changes::has_changes(manifest, result)?;
        }
        Ok(differs)
    }

    pub fn warn_of_port_obstacles(&self) -> Result<(), Failure> {
        warn_of(&ports::node_conflicts(&self.changes.results)?);
        warn_of(&ports::blocking_firewalls(&self.changes.results));
        Ok(())
    }
}

pub fn warn_of<T: Display>(obstacles: &[T]) {
    for obstacle in obstacles {
        report(&format!("{} {obstacle}\n", "warning:".yellow().bold()));
    }
}

pub fn target(result: v1::ApplyResult) -> Result<WaitTarget, Failure> {
    let service = decoded(result.service.unwrap_or_default().try_into())?;
    Ok(WaitTarget::runs(service, result.generation, result.revision))
}

/// Requests the planned changes. Services without a number of replicas get their current number.
pub async fn plan(
    client: &mut Client,
    mut manifests: Manifests,
    expected: &mut Option<Expected>,
) -> Result<Plan, Failure> {
    let changes = declare(client, &manifests, Mode::DryRun, expected).await?;
    let uses = |spec: &ServiceSpec| spec.template.value_refs().count();
    for (manifest, result) in manifests.services.iter().zip(&changes.results) {
        let resolved = result.resolved.clone().map(|spec| decoded(spec.try_into())).transpose()?;
        check_support(uses(&manifest.spec) == resolved.as_ref().map_or(0, uses), VALUE_SETS)?;
        let rules = resolved.as_ref().and_then(|spec| spec.allow_from.as_ref());
        check_support(manifest.spec.allow_from.as_ref() == rules, NETWORK_POLICIES)?;
        let affinity = resolved.as_ref().map(|spec| spec.session_affinity).unwrap_or_default();
        check_support(manifest.spec.session_affinity == affinity, "`sessionAffinity`")?;
        let dual_stack = resolved.as_ref().is_some_and(|spec| spec.dual_stack);
        check_support(manifest.spec.dual_stack == dual_stack, "`dualStack`")?;
    }
    if !keep_replicas(&mut manifests.services, &changes.results) {
        return Ok(Plan { manifests, changes });
    }
    // A server of an earlier version planned with the default number. Plan again with the current one.
    let changes = declare(client, &manifests, Mode::DryRun, expected).await?;
    Ok(Plan { manifests, changes })
}

/// Sets the number of replicas in manifests without one to that of the existing service. Returns whether the plan was
/// made with a different number.
fn keep_replicas(manifests: &mut [Manifest], planned: &[v1::ApplyResult]) -> bool {
    let mut differs = false;
    for (manifest, result) in manifests.iter_mut().zip(planned).filter(|(m, _)| !m.has_replicas) {
        let replicas = |spec: Option<&v1::ServiceSpec>| spec.map(|spec| spec.replicas);
        let previous = result.previous.as_ref().and_then(|service| service.spec.as_ref());
        let Some(kept) = replicas(previous) else { continue };
        manifest.spec.replicas = kept;
        differs |= replicas(result.resolved.as_ref()) != Some(kept);
    }
    differs
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// Returns the changes without applying them.
    DryRun,
    Apply,
}

async fn declare(
    client: &mut Client,
    manifests: &Manifests,
    mode: Mode,
    expected: &mut Option<Expected>,
) -> Result<v1::ApplyResponse, Failure> {
    let Manifests { services, value_sets, namespaces, .. } = manifests;
    let amendment = expected.as_ref().map(|service| Amendment { new_images: service.new_images.clone() });
    let service = |manifest: &Manifest| v1::ServiceDeclaration {
        service: Some(v1::ServiceKey::from(&manifest.key)),
        labels: manifest.labels.clone().into_iter().collect(),
        annotations: manifest.annotations.clone().into_iter().collect(),
        spec: Some(v1::ServiceSpec::from(&manifest.spec)),
        expects_version: None,
        keep_replicas: !manifest.has_replicas,
        amendment: amendment.clone(),
    };
    let namespace = |manifest: &NamespaceManifest| v1::NamespaceDeclaration {
        name: manifest.name.to_string(),
        labels: manifest.labels.clone(),
        annotations: manifest.annotations.clone(),
        allow_from: allow_from_to_wire(manifest.allow_from.as_deref()),
    };
    // Only the dry run returns the details of the changes.
    let is_dry = mode == Mode::DryRun;
    let mut request = v1::ApplyRequest {
        services: services.iter().map(service).collect(),
        dry_run: is_dry,
        brief: !is_dry,
        value_sets: value_sets.iter().map(value_set_declaration).collect(),
        namespaces: namespaces.iter().map(namespace).collect(),
    };
    let response = loop {
        let version = expected.as_ref().map(|service| service.version.0);
        request.services.iter_mut().for_each(|service| service.expects_version = version);
        let status = match client.apply(request.clone()).await {
            Ok(response) => break response.into_inner(),
            Err(status) => status,
        };
        let has_progressed = match expected {
            Some(service) if reason(&status) == Some(Reason::Conflict) => service.follow(client).await?,
            Some(_) | None => false,
        };
        if !has_progressed {
            return Err(status.into());
        }
    };
    check_support(response.value_sets.len() == value_sets.len(), VALUE_SETS)?;
    check_support(response.namespaces.len() == namespaces.len(), NETWORK_POLICIES)?;
    Ok(response)
}

pub fn value_set_declaration(manifest: &ValueSetManifest) -> v1::ValueSetDeclaration {
    v1::ValueSetDeclaration {
        set: Some((&manifest.key).into()),
        labels: manifest.labels.clone(),
        annotations: manifest.annotations.clone(),
        values: manifest.values.as_ref().map(|values| Values { values: values_to_wire(values) }),
        merge: false,
    }
}

pub const VALUE_SETS: &str = "configs and secrets";
const NETWORK_POLICIES: &str = "network policies";

/// Returns an error if the server has ignored a feature of the manifests.
pub fn check_support(is_supported: bool, feature: &str) -> Result<(), Failure> {
    if is_supported {
        return Ok(());
    }
    let failure = Failure::new(format!("the server is of an earlier version, without {feature}"));
    Err(failure.help("upgrade the servers; see `wharf version`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(replicas: &str) -> Manifest {
        let text = format!(
            "apiVersion: wharf/v1\nkind: Service\nmetadata: {{name: web}}\nspec: {{image: app:1{replicas}}}\n"
        );
        manifest::parse("web.yaml", &text).expect("a manifest").services.remove(0)
    }

    /// A plan for a service that has `previous` replicas and would get `resolved`.
    fn planned(previous: Option<u32>, resolved: u32) -> v1::ApplyResult {
        let spec = |replicas| v1::ServiceSpec { replicas, ..v1::ServiceSpec::default() };
        let service = |replicas| v1::Service { spec: Some(spec(replicas)), ..v1::Service::default() };
        let (previous, resolved) = (previous.map(service), Some(spec(resolved)));
        v1::ApplyResult { previous, resolved, ..v1::ApplyResult::default() }
    }

    #[test]
    fn keeps_the_number_of_replicas_if_the_manifest_has_none() {
        let check = |stated, result, replicas, differs| {
            let mut manifests = [read(stated)];
            assert_eq!(keep_replicas(&mut manifests, &[result]), differs, "{stated:?}");
            assert_eq!(manifests[0].spec.replicas, replicas, "{stated:?}");
        };
        check("", planned(None, 1), 1, false);
        check("", planned(Some(4), 4), 4, false);
        check("", planned(Some(0), 0), 0, false);
        check(", replicas: 2", planned(Some(4), 2), 2, false);
        // A server of an earlier version does not know that the number is only a default.
        check("", planned(Some(4), 1), 4, true);
    }
}
