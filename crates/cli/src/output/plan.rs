//! The output of `wharf apply` and `wharf diff`: planned and completed changes.

mod forecast;
mod value_sets;

use client::{
    amend::Unfit,
    display, policy, routes,
    status::decoded,
    text::count,
    views::{self, Metadata, to_json},
};
use manifest::{Change, DeclaredNamespace, Style};
use model::{Mode, Namespace, NamespaceDeclaration, Service, ServiceDeclaration, ServiceKey, ServiceSpec};
use owo_colors::OwoColorize;
use proto::{
    allow_from_from_wire,
    v1::{self, apply_result::Outcome},
};
use serde::Serialize;
use serde_json::Value as Json;

pub use self::{
    forecast::unfit_warnings,
    value_sets::{value_set, value_set_done, value_set_json},
};
use super::{
    clock,
    comparison::{compare, listed},
};
use crate::exit::Failure;

/// How a new service is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// In one line.
    Summary,
    /// With all fields.
    Fields,
}

/// Describes the planned change of one service or job, with the fields that differ.
pub fn plan(
    manifest: &ServiceDeclaration,
    result: &v1::ApplyResult,
    detail: Detail,
) -> Result<String, Failure> {
    let runs = forecast::runs(&manifest.spec, result, clock::now())?;
    let name = format!("{} {}", noun(&manifest.spec), manifest.key);
    let (revision, changed) = (result.revision, "will be changed".yellow());
    let mut text = match result.outcome() {
        Outcome::Created => {
            let text = format!("{name} {}", "will be created".green());
            match detail {
                Detail::Summary => {
                    let (summary, closed) = (summary(&manifest.spec), closed_ports(manifest, result)?);
                    return Ok(format!("{text}: {summary}\n{runs}{closed}"));
                }
                Detail::Fields => text + "\n",
            }
        }
        Outcome::Changed if result.rollout => {
            format!("{name} {changed}: {}\n", new_revision(&manifest.spec, revision))
        }
        Outcome::Changed if result.paused_revision.is_some() && !manifest.spec.is_job() => {
            format!("{name} {changed}: the paused rollout of revision {revision} continues\n")
        }
        Outcome::Changed => format!("{name} {changed}, without a new revision\n"),
        Outcome::Unchanged => return Ok(format!("{name} is unchanged (revision {revision})\n{runs}")),
        Outcome::Unspecified => format!("{name}\n"),
    };
    let comparisons = compare(Some(manifest), result)?;
    if result.outcome() == Outcome::Changed && comparisons.is_empty() {
        return Ok(without_changed_fields(&name, &manifest.spec, result) + &runs);
    }
    text.push_str(&listed(&comparisons, result));
    Ok(text + &runs + &forecast::stages(&manifest.spec, result)? + &closed_ports(manifest, result)?)
}

/// Returns the word in front of the name of a workload.
pub fn noun(spec: &ServiceSpec) -> &'static str {
    if spec.is_job() { "job" } else { "service" }
}

fn new_revision(spec: &ServiceSpec, revision: u64) -> String {
    match spec.mode {
        Mode::Replicated if spec.replicas == 1 => format!("revision {revision} will replace its replica"),
        Mode::Replicated | Mode::Global => format!("revision {revision} will replace its replicas"),
        Mode::Job(_) => format!("new runs will use revision {revision}"),
    }
}

/// Describes an apply that changes the rollout of a service, although the manifest equals what runs.
fn without_changed_fields(name: &str, spec: &ServiceSpec, result: &v1::ApplyResult) -> String {
    let revision = result.revision;
    if result.running.is_empty() && result.rollout {
        format!("{name} is unchanged, and {} as revision {revision}\n", "will run again".yellow())
    } else if result.running.is_empty() || result.paused_revision == Some(revision) {
        let (failed, retried) = (if spec.is_job() { "run" } else { "rollout" }, "will be retried".yellow());
        format!("{name} is unchanged: the failed {failed} of revision {revision} {retried}\n")
    } else if result.running.iter().any(|runs| runs.number == revision) {
        format!(
            "{name} keeps revision {revision}, which runs; its last change {}\n",
            "will be given up".yellow()
        )
    } else {
        format!("{name} {}: revision {revision} continues a restart\n", "will be changed".yellow())
    }
}

/// Returns a note if the change closes published ports to callers outside of the cluster.
fn closed_ports(manifest: &ServiceDeclaration, result: &v1::ApplyResult) -> Result<String, Failure> {
    let of_namespace = decoded(allow_from_from_wire(result.namespace_allow_from.clone()))?;
    let previous = decoded(result.previous.clone().map(Service::try_from).transpose())?;
    let closed = |spec| policy::closed_ports(spec, of_namespace.as_deref());
    let now = closed(&manifest.spec)
        .filter(|now| previous.as_ref().is_none_or(|previous| closed(&previous.spec).as_ref() != Some(now)));
    let note = now.map(|ports| format!("  {} {}\n", "note:".yellow(), policy::closed_ports_note(&ports)));
    Ok(note.unwrap_or_default())
}

/// Describes the planned change of a namespace, and the services to which its rules apply.
pub fn namespace(manifest: &NamespaceDeclaration, result: &v1::NamespaceResult) -> Result<String, Failure> {
    let name = &manifest.name;
    let mut text = match result.outcome() {
        Outcome::Created => format!("namespace {name} {}\n", "will be declared".green()),
        Outcome::Unchanged => return Ok(format!("namespace {name} is unchanged\n")),
        Outcome::Changed | Outcome::Unspecified => {
            format!("namespace {name} {}\n", "will be changed".yellow())
        }
    };
    for line in manifest::render_diff(&namespace_changes(manifest, result)?, &Style::COLOURS).lines() {
        text.push_str(&format!("  {line}\n"));
    }
    let previous = decoded(result.previous.clone().map(Namespace::try_from).transpose())?;
    if !result.services.is_empty() && previous.and_then(|known| known.allow_from) != manifest.allow_from {
        let services = display::users(&result.services).replace(',', ", ");
        text.push_str(&format!("  {} this decides who may connect to {services}\n", "note:".yellow()));
    }
    Ok(text)
}

fn namespace_changes(
    manifest: &NamespaceDeclaration,
    result: &v1::NamespaceResult,
) -> Result<Vec<Change>, Failure> {
    let previous = decoded(result.previous.clone().map(Namespace::try_from).transpose())?;
    let previous = previous.as_ref().map(|known| DeclaredNamespace {
        name: &known.name,
        labels: &known.labels,
        annotations: &known.annotations,
        allow_from: known.allow_from.as_deref(),
        domains: known.domains.as_deref(),
        allowance: &known.allowance,
    });
    Ok(manifest::diff_namespace(previous, manifest.into()))
}

/// An item of a plan in JSON and YAML, except for a service that is applied.
#[derive(Serialize)]
struct PlannedObject<C> {
    kind: &'static str,
    metadata: Metadata,
    outcome: &'static str,
    changes: Vec<C>,
}

/// The planned deletion of an object.
pub fn deletion_json(kind: &'static str, metadata: Metadata) -> Json {
    to_json(PlannedObject::<views::Change> { kind, metadata, outcome: "deleted", changes: Vec::new() })
}

/// The planned change of a namespace.
pub fn namespace_json(
    manifest: &NamespaceDeclaration,
    result: &v1::NamespaceResult,
) -> Result<Json, Failure> {
    Ok(to_json(PlannedObject {
        kind: "Namespace",
        metadata: Metadata::without_namespace(&result.name),
        outcome: outcome(result.outcome()),
        changes: namespace_changes(manifest, result)?.into_iter().map(views::change).collect(),
    }))
}

/// Describes the completed change of a namespace.
pub fn namespace_done(result: &v1::NamespaceResult) -> String {
    let name = &result.name;
    match result.outcome() {
        Outcome::Created => format!("namespace {name} {}", "declared".green()),
        Outcome::Unchanged => format!("namespace {name} unchanged"),
        Outcome::Changed | Outcome::Unspecified => format!("namespace {name} {}", "changed".yellow()),
    }
}

/// Describes the planned new revision of a service that uses a changed config or secret.
pub fn affected(result: &v1::ApplyResult) -> Result<String, Failure> {
    let previous = decoded(Service::try_from(result.previous.clone().unwrap_or_default()))?;
    let spec = resolved(result)?.unwrap_or(previous.spec);
    let (noun, key, change) = (noun(&spec), &previous.key, new_revision(&spec, result.revision));
    let text = format!("{noun} {key} {}: {change}\n", "will be changed".yellow());
    let forecast = forecast::runs(&spec, result, clock::now())? + &forecast::stages(&spec, result)?;
    Ok(text + &listed(&compare(None, result)?, result) + &forecast)
}

/// Returns the spec that the service will have. Brief answers lack it.
fn resolved(result: &v1::ApplyResult) -> Result<Option<ServiceSpec>, Failure> {
    Ok(decoded(result.resolved.clone().map(ServiceSpec::try_from).transpose())?)
}

/// The item of a plan for a service or job that is applied.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PlannedService {
    kind: &'static str,
    metadata: Metadata,
    outcome: &'static str,
    revision: u64,
    rollout: bool,
    changes: Vec<views::Change>,
    starts_run: bool,
    next_times: Vec<String>,
    unfit: Vec<Unfit>,
}

/// The planned change of a service. There is no manifest if only its configs or secrets change.
pub fn service_json(
    manifest: Option<&ServiceDeclaration>,
    result: &v1::ApplyResult,
) -> Result<Json, Failure> {
    let key = decoded(ServiceKey::try_from(result.service.clone().unwrap_or_default()))?;
    let mut changes = Vec::new();
    for change in compare(manifest, result)?.into_iter().flat_map(|comparison| comparison.changes) {
        if !changes.contains(&change) {
            changes.push(change);
        }
    }
    let resolved = resolved(result)?;
    let spec = manifest.map(|manifest| &manifest.spec).or(resolved.as_ref());
    Ok(to_json(PlannedService {
        kind: if spec.is_some_and(ServiceSpec::is_job) { "Job" } else { "Service" },
        metadata: Metadata::new(&key.name, &key.namespace),
        outcome: outcome(result.outcome()),
        revision: result.revision,
        rollout: result.rollout,
        changes: changes.into_iter().map(views::change).collect(),
        starts_run: spec.map(|spec| forecast::starts_run(spec, result)).transpose()?.unwrap_or_default(),
        next_times: spec.map(|spec| forecast::next_times(spec, clock::now())).unwrap_or_default(),
        unfit: client::amend::unfit(result)?,
    }))
}

fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Created => "created",
        Outcome::Changed | Outcome::Unspecified => "changed",
        Outcome::Unchanged => "unchanged",
    }
}

/// Describes the completed change of one service or job.
pub fn done(result: &v1::ApplyResult) -> Result<String, Failure> {
    let key = decoded(ServiceKey::try_from(result.service.clone().unwrap_or_default()))?;
    let (noun, revision) = (resolved(result)?.as_ref().map_or("service", noun), result.revision);
    Ok(match result.outcome() {
        Outcome::Created => format!("{noun} {key} {} (revision {revision})", "created".green()),
        Outcome::Changed => format!("{noun} {key} {} (revision {revision})", "changed".yellow()),
        Outcome::Unchanged => format!("{noun} {key} unchanged (revision {revision})"),
        Outcome::Unspecified => format!("{noun} {key} applied (revision {revision})"),
    })
}

fn summary(spec: &ServiceSpec) -> String {
    let image = &spec.template.main.image.reference;
    let replicas = match spec.mode {
        Mode::Replicated => format!("{} of {image}", count(spec.replicas, "replica")),
        Mode::Global => format!("one replica of {image} on each eligible node"),
        Mode::Job(_) => format!("image {image}"),
    };
    let ports = match display::published(spec) {
        ports if ports == display::NOTHING => String::new(),
        ports => format!(", published {ports}"),
    };
    let routes = match spec.routes.iter().map(routes::name).collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        [one] => format!(", route {one}"),
        several => format!(", routes {}", several.join(", ")),
    };
    replicas + &ports + &routes + &host_access(&spec.template)
}

/// Names the fields that relax the isolation from the host.
fn host_access(template: &model::ReplicaTemplate) -> String {
    let any =
        |has: fn(&model::HostAccess) -> bool| template.containers().any(|container| has(&container.host));
    let fields = [
        (any(|host| host.privileged), ", privileged"),
        (any(|host| host.pid), ", hostPid"),
        (template.host_network, ", hostNetwork"),
        (any(|host| !host.devices.is_empty()), ", devices"),
    ];
    fields.into_iter().filter_map(|(is_used, name)| is_used.then_some(name)).collect()
}

/// Whether the manifest differs from what runs.
pub fn has_changes(manifest: &ServiceDeclaration, result: &v1::ApplyResult) -> Result<bool, Failure> {
    Ok(result.outcome() != Outcome::Unchanged
        && (result.previous.is_none() || !compare(Some(manifest), result)?.is_empty()))
}
