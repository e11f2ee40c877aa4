//! The output of `wharf apply` and `wharf diff`: planned and completed changes.

use client::{
    display, policy,
    status::decoded,
    text::{count, printable},
};
use manifest::{Change, DeclaredNamespace, Style};
use model::{
    Namespace, NamespaceDeclaration, Service, ServiceDeclaration, ServiceKey, ServiceSpec, ValueSetKey,
    ValueSetKind,
};
use owo_colors::OwoColorize;
use proto::{
    allow_from_from_wire,
    v1::{self, apply_result::Outcome},
};
use serde_json::{Value as Json, json};
use similar::{ChangeTag, TextDiff};

use super::comparison::{compare, listed};
use crate::exit::Failure;

/// How a new service is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// In one line.
    Summary,
    /// With all fields.
    Fields,
}

/// Describes the planned change of one service, with the fields that differ.
pub fn plan(
    manifest: &ServiceDeclaration,
    result: &v1::ApplyResult,
    detail: Detail,
) -> Result<String, Failure> {
    let name = &manifest.key;
    let revision = result.revision;
    let mut text = match result.outcome() {
        Outcome::Created => {
            let text = format!("service {name} {}", "will be created".green());
            match detail {
                Detail::Summary => {
                    return Ok(format!(
                        "{text}: {}\n{}",
                        summary(&manifest.spec),
                        closed_ports(manifest, result)?
                    ));
                }
                Detail::Fields => text + "\n",
            }
        }
        Outcome::Changed if result.rollout => {
            let all = if manifest.spec.replicas == 1 { "its replica" } else { "its replicas" };
            format!("service {name} {}: revision {revision} will replace {all}\n", "will be changed".yellow())
        }
        Outcome::Changed if result.paused_revision.is_some() => {
            format!(
                "service {name} {}: the paused rollout of revision {revision} continues\n",
                "will be changed".yellow()
            )
        }
        Outcome::Changed => {
            format!("service {name} {}, without a new revision\n", "will be changed".yellow())
        }
        Outcome::Unchanged => return Ok(format!("service {name} is unchanged (revision {revision})\n")),
        Outcome::Unspecified => format!("service {name}\n"),
    };
    let comparisons = compare(Some(manifest), result)?;
    if result.outcome() == Outcome::Changed && comparisons.is_empty() {
        return Ok(without_changed_fields(name, result));
    }
    text.push_str(&listed(&comparisons, result));
    Ok(text + &closed_ports(manifest, result)?)
}

/// Describes an apply that changes the rollout of a service, although the manifest equals what runs.
fn without_changed_fields(name: &ServiceKey, result: &v1::ApplyResult) -> String {
    let revision = result.revision;
    if result.running.is_empty() || result.paused_revision == Some(revision) {
        let retried = "will be retried".yellow();
        format!("service {name} is unchanged: the failed rollout of revision {revision} {retried}\n")
    } else if result.running.iter().any(|runs| runs.number == revision) {
        format!(
            "service {name} keeps revision {revision}, which runs; its last change {}\n",
            "will be given up".yellow()
        )
    } else {
        format!("service {name} {}: revision {revision} continues a restart\n", "will be changed".yellow())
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
    });
    Ok(manifest::diff_namespace(previous, manifest.into()))
}

/// The planned change of a namespace.
pub fn namespace_json(
    manifest: &NamespaceDeclaration,
    result: &v1::NamespaceResult,
) -> Result<Json, Failure> {
    Ok(json!({
        "kind": "Namespace",
        "metadata": { "name": result.name },
        "outcome": outcome(result.outcome()),
        "changes": namespace_changes(manifest, result)?.into_iter().map(client::views::change).collect::<Vec<_>>(),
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
    let all = if previous.spec.replicas == 1 { "its replica" } else { "its replicas" };
    let (name, revision) = (&previous.key, result.revision);
    let text =
        format!("service {name} {}: revision {revision} will replace {all}\n", "will be changed".yellow());
    Ok(text + &listed(&compare(None, result)?, result))
}

/// Describes the planned change of a config or secret. The values of secrets are not known here.
pub fn value_set(result: &v1::ValueSetResult) -> Result<String, Failure> {
    let key = value_set_key(result)?;
    let mut text = match result.outcome() {
        Outcome::Created => format!("{key} {}\n", "will be created".green()),
        Outcome::Unchanged => return Ok(format!("{key} is unchanged\n")),
        Outcome::Changed | Outcome::Unspecified => format!("{key} {}\n", "will be changed".yellow()),
    };
    for change in &result.changes {
        let name = if change.key.is_empty() { "value" } else { &change.key };
        let line = match (change.was_present, change.is_present) {
            (false, _) => format!("+ {name}").green().to_string(),
            (true, true) => format!("~ {name}").yellow().to_string(),
            (true, false) => format!("- {name}").red().to_string(),
        };
        text.push_str(&format!("  {line}\n"));
        if let (Some(old), Some(new)) = (&change.old, &change.new) {
            text.push_str(&text_diff(old, new));
        }
    }
    Ok(text)
}

/// Returns the lines that differ, with one line around them. Nothing for values that are not text.
fn text_diff(old: &[u8], new: &[u8]) -> String {
    let (Ok(old), Ok(new)) = (std::str::from_utf8(old), std::str::from_utf8(new)) else {
        return String::new();
    };
    let mut text = String::new();
    let diff = TextDiff::from_lines(old, new);
    for group in diff.grouped_ops(1) {
        for change in group.iter().flat_map(|operation| diff.iter_changes(operation)) {
            let line =
                format!("{}{}", change.tag(), printable(change.value().trim_end_matches(['\r', '\n'])));
            let line = match change.tag() {
                ChangeTag::Equal => line,
                ChangeTag::Delete => line.red().to_string(),
                ChangeTag::Insert => line.green().to_string(),
            };
            text.push_str(&format!("      {line}\n"));
        }
    }
    text
}

/// Describes the completed change of a config or secret.
pub fn value_set_done(result: &v1::ValueSetResult) -> Result<String, Failure> {
    let key = value_set_key(result)?;
    Ok(match result.outcome() {
        Outcome::Created => format!("{key} {}", "created".green()),
        Outcome::Unchanged => format!("{key} unchanged"),
        Outcome::Changed | Outcome::Unspecified => format!("{key} {}", "changed".yellow()),
    })
}

fn value_set_key(result: &v1::ValueSetResult) -> Result<ValueSetKey, Failure> {
    Ok(decoded(result.set.clone().unwrap_or_default().try_into())?)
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
    Ok(json!({
        "kind": "Service",
        "metadata": { "name": key.name.to_string(), "namespace": key.namespace.to_string() },
        "outcome": outcome(result.outcome()),
        "revision": result.revision,
        "rollout": result.rollout,
        "changes": changes.into_iter().map(client::views::change).collect::<Vec<_>>(),
    }))
}

/// The planned change of a config or secret, without its values.
pub fn value_set_json(result: &v1::ValueSetResult) -> Result<Json, Failure> {
    let key = value_set_key(result)?;
    Ok(json!({
        "kind": if key.kind == ValueSetKind::Config { "Config" } else { "Secret" },
        "metadata": { "name": key.name.to_string(), "namespace": key.namespace.to_string() },
        "outcome": outcome(result.outcome()),
        "changes": result.changes.iter().map(|change| json!({ "path": format!("data.{}", change.key) })).collect::<Vec<_>>(),
    }))
}

fn outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Created => "created",
        Outcome::Changed | Outcome::Unspecified => "changed",
        Outcome::Unchanged => "unchanged",
    }
}

/// Describes the completed change of one service.
pub fn done(result: &v1::ApplyResult) -> Result<String, Failure> {
    let key = decoded(ServiceKey::try_from(result.service.clone().unwrap_or_default()))?;
    let revision = result.revision;
    Ok(match result.outcome() {
        Outcome::Created => format!("service {key} {} (revision {revision})", "created".green()),
        Outcome::Changed => format!("service {key} {} (revision {revision})", "changed".yellow()),
        Outcome::Unchanged => format!("service {key} unchanged (revision {revision})"),
        Outcome::Unspecified => format!("service {key} applied (revision {revision})"),
    })
}

fn summary(spec: &ServiceSpec) -> String {
    let replicas = count(spec.replicas, "replica");
    let ports = match display::published(spec) {
        ports if ports == display::NOTHING => String::new(),
        ports => format!(", published {ports}"),
    };
    format!("{replicas} of {}{ports}", spec.template.main.image.reference)
}

/// Whether the manifest differs from what runs.
pub fn has_changes(manifest: &ServiceDeclaration, result: &v1::ApplyResult) -> Result<bool, Failure> {
    Ok(result.outcome() != Outcome::Unchanged
        && (result.previous.is_none() || !compare(Some(manifest), result)?.is_empty()))
}
