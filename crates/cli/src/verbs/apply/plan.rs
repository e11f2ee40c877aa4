//! The answer to an apply or its dry run: each declared object with its result.

use std::collections::{BTreeMap, BTreeSet};

use client::{
    status::decoded,
    text::{lines, one_line},
};
use model::{
    Declaration, ImageVolumes, Mount, NamespaceDeclaration, ObjectKey, Revision, ScriptState, Service,
    ServiceDeclaration, ServiceKey, ServiceSpec, ValueSetDeclaration, ValueSetKey,
    volume_names::is_anonymous,
};
use proto::{
    ObjectResult,
    v1::{self, apply_result::Outcome},
};
use serde_json::Value as Json;

use super::{
    NETWORK_POLICIES, VALUE_SETS, hidden_domains, moved_routes, running_mounts, target, unsupported, warn_of,
};
use crate::{
    exit::Failure,
    output::{
        eprint,
        plan::{self as show, Detail},
        ports, say,
    },
    wait::WaitTarget,
};

/// The objects in the order in which they are applied.
pub(super) struct Plan(pub(super) Vec<Planned>);

pub(super) enum Planned {
    Namespace(NamespaceDeclaration, v1::NamespaceResult),
    ValueSet(ValueSetDeclaration, v1::ValueSetResult),
    Service(ServiceDeclaration, v1::ApplyResult),
    /// A service that is not declared, but uses a changed config or secret.
    Affected(v1::ApplyResult),
}

impl Plan {
    /// Returns an error if a result is missing, because the server does not know the kind.
    pub(super) fn new(
        mut declarations: Vec<Declaration>,
        response: v1::ApplyResponse,
    ) -> Result<Plan, Failure> {
        declarations.sort_by_key(|declaration| declaration.key().kind().stage());
        let mut results = response.into_results().into_iter();
        let pair = |declaration| match (declaration, results.next()) {
            (Declaration::Namespace(it), Some(ObjectResult::Namespace(result))) => {
                Ok(Planned::Namespace(it, result))
            }
            (Declaration::ValueSet(it), Some(ObjectResult::ValueSet(result))) => {
                Ok(Planned::ValueSet(it, result))
            }
            (Declaration::Service(it), Some(ObjectResult::Service(result))) => {
                Ok(Planned::Service(it, result))
            }
            (Declaration::Namespace(_), _) => Err(unsupported(NETWORK_POLICIES)),
            (Declaration::ValueSet(_), _) => Err(unsupported(VALUE_SETS)),
            (Declaration::Service(it), _) => {
                Err(Failure::new(format!("the answer lacks service {}", it.key)))
            }
        };
        let mut planned = declarations.into_iter().map(pair).collect::<Result<Vec<_>, _>>()?;
        for result in results {
            if let ObjectResult::Affected(result) = result {
                planned.push(Planned::Affected(result));
            }
        }
        let mut plan = Plan(planned);
        plan.hide_unchanged_values()?;
        Ok(plan)
    }

    /// Gives the unchanged values of a changed config or secret their previous version, so that they are not listed.
    fn hide_unchanged_values(&mut self) -> Result<(), Failure> {
        let mut changed: BTreeMap<ValueSetKey, Vec<String>> = BTreeMap::new();
        for planned in &mut self.0 {
            let result = match planned {
                Planned::ValueSet(declared, result) if !result.changes.is_empty() => {
                    changed.insert(
                        declared.key.clone(),
                        result.changes.iter().map(|it| it.key.clone()).collect(),
                    );
                    continue;
                }
                // After a rollback, replicas have older values than the set.
                Planned::Service(_, result) | Planned::Affected(result)
                    if result.running.is_empty() && !changed.is_empty() =>
                {
                    result
                }
                Planned::Namespace(..)
                | Planned::ValueSet(..)
                | Planned::Service(..)
                | Planned::Affected(_) => continue,
            };
            let Some((before, mut spec)) = versions(result)? else { continue };
            for used in spec.template.containers_mut().flat_map(|it| it.value_refs_mut()) {
                let set = used.set(&before.key.namespace);
                let is_same =
                    changed.get(&set).zip(used.key.as_ref()).is_some_and(|(all, key)| !all.contains(key));
                let old =
                    before.spec.template.value_refs().find(|old| is_same && old.set(&set.namespace) == set);
                used.content = old.map_or(used.content, |old| old.content);
            }
            // Otherwise nothing would explain the new revision.
            if spec.template != before.spec.template {
                result.resolved = Some((&spec).into());
            }
        }
        Ok(())
    }

    fn services(&self) -> impl Iterator<Item = (&ServiceDeclaration, &v1::ApplyResult)> {
        self.0.iter().filter_map(|it| {
            if let Planned::Service(declared, result) = it { Some((declared, result)) } else { None }
        })
    }

    pub(super) fn changed_services(&self) -> BTreeSet<ServiceKey> {
        let results = self.0.iter().filter_map(|planned| match planned {
            Planned::Service(_, result) | Planned::Affected(result) => Some(result),
            Planned::Namespace(..) | Planned::ValueSet(..) => None,
        });
        results
            .filter(|it| it.outcome() != Outcome::Unchanged)
            .filter_map(|it| it.service.clone()?.try_into().ok())
            .collect()
    }

    /// Describes the volumes of images that services would lose.
    pub(super) fn dropped_image_volumes(&self) -> Result<Vec<String>, Failure> {
        let keeping =
            self.services().filter(|(declared, _)| declared.spec.image_volumes == ImageVolumes::Keep);
        let all = keeping.map(|(_, result)| versions(result)).collect::<Result<Vec<_>, _>>()?;
        Ok(all
            .iter()
            .flatten()
            .flat_map(|(before, spec)| running_mounts::dropped_image_volumes(before, spec))
            .collect())
    }

    pub(super) fn declarations(&self) -> Vec<Declaration> {
        let declaration = |planned: &Planned| match planned {
            Planned::Namespace(declared, _) => Some(Declaration::Namespace(declared.clone())),
            Planned::ValueSet(declared, _) => Some(Declaration::ValueSet(declared.clone())),
            Planned::Service(declared, _) => Some(Declaration::Service(declared.clone())),
            Planned::Affected(_) => None,
        };
        self.0.iter().filter_map(declaration).collect()
    }

    /// Describes all changes. A summary leaves out unchanged objects.
    pub fn describe(&self, detail: Detail) -> Result<String, Failure> {
        let describe = |planned: &Planned| match planned {
            Planned::Namespace(declared, result) => show::namespace(declared, result),
            Planned::ValueSet(_, result) => show::value_set(result),
            Planned::Service(declared, result) => show::plan(declared, result, detail),
            Planned::Affected(result) => show::affected(result),
        };
        self.0.iter().filter(|planned| detail == Detail::Fields || planned.differs()).map(describe).collect()
    }

    /// The changes, with an item for each object.
    pub fn json(&self) -> Result<Vec<Json>, Failure> {
        let json = |planned: &Planned| match planned {
            Planned::Namespace(declared, result) => show::namespace_json(declared, result),
            Planned::ValueSet(_, result) => show::value_set_json(result),
            Planned::Service(declared, result) => show::service_json(Some(declared), result),
            Planned::Affected(result) => show::service_json(None, result),
        };
        self.0.iter().map(json).collect()
    }

    pub fn has_changes(&self) -> Result<bool, Failure> {
        self.0.iter().filter(|planned| planned.differs()).try_fold(false, |found, planned| match planned {
            Planned::Service(declared, result) => Ok(found || show::has_changes(declared, result)?),
            Planned::Namespace(..) | Planned::ValueSet(..) | Planned::Affected(_) => Ok(true),
        })
    }

    pub fn print_warnings(&self) -> Result<(), Failure> {
        for (declared, result) in self.services() {
            eprint(&lines(anonymous_notes(&declared.key, result)?.into_iter().chain(script_note(result)?)));
            warn_of(&Vec::from_iter(result.warnings.iter().map(|text| format!("{}: {text}", declared.key))));
        }
        let results: Vec<v1::ApplyResult> = self.services().map(|(_, result)| result.clone()).collect();
        warn_of(&ports::node_conflicts(&results)?);
        warn_of(&ports::blocking_firewalls(&results));
        warn_of(ports::unchecked_nodes(&results).as_slice());
        warn_of(&moved_routes::warnings(&results));
        for planned in &self.0 {
            if let Planned::Service(_, result) | Planned::Affected(result) = planned {
                warn_of(&result.value_warnings);
                warn_of(&show::unfit_warnings(result)?);
            }
        }
        let created = self.0.iter().filter_map(|planned| match planned {
            // Jobs have no names in the DNS.
            Planned::Service(declared, result) if result.outcome() == Outcome::Created => {
                (!declared.spec.is_job()).then_some(&declared.key)
            }
            Planned::Service(..) | Planned::Namespace(..) | Planned::ValueSet(..) | Planned::Affected(_) => {
                None
            }
        });
        warn_of(&hidden_domains::warnings(created));
        Ok(())
    }

    /// Prints the completed changes, given their dry run. Returns the targets to wait for. An object of which only the
    /// owner has changed is reported as unchanged.
    pub(super) fn report_done(
        self,
        dry_run: &Plan,
        has_new_owner: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Vec<WaitTarget>, Failure> {
        let mut targets = Vec::new();
        // Declared objects have the same positions in both plans.
        for (position, done) in self.0.into_iter().enumerate() {
            let is_same =
                |key| has_new_owner(&key) && dry_run.0.get(position).is_some_and(|it| !it.differs());
            let mut result = match done {
                Planned::Namespace(_, result) => {
                    say(show::namespace_done(&result));
                    continue;
                }
                Planned::ValueSet(declared, mut result) => {
                    if result.changes.is_empty() && is_same(ObjectKey::ValueSet(declared.key)) {
                        result.set_outcome(Outcome::Unchanged);
                    }
                    say(show::value_set_done(&result)?);
                    continue;
                }
                Planned::Service(declared, mut result) => {
                    if !result.rollout && is_same(ObjectKey::Service(declared.key)) {
                        result.set_outcome(Outcome::Unchanged);
                    }
                    result
                }
                Planned::Affected(result) => result,
            };
            // The brief answer does not tell jobs from services.
            result.resolved = dry_run.0.iter().find_map(|planned| match planned {
                Planned::Service(_, it) | Planned::Affected(it) if it.service == result.service => {
                    it.resolved.clone()
                }
                Planned::Service(..)
                | Planned::Affected(_)
                | Planned::Namespace(..)
                | Planned::ValueSet(..) => None,
            });
            say(show::done(&result)?);
            targets.push(target(result)?);
        }
        Ok(targets)
    }
}

/// Returns an existing service with the template that it runs, and its planned spec.
fn versions(result: &v1::ApplyResult) -> Result<Option<(Service, ServiceSpec)>, Failure> {
    let Some((before, spec)) = result.previous.clone().zip(result.resolved.clone()) else { return Ok(None) };
    let mut before: Service = decoded(before.try_into())?;
    if let Some(running) = result.running.iter().find(|it| it.number == before.revision.0) {
        before.spec.template.clone_from(&decoded(Revision::try_from(running.clone()))?.template);
    }
    Ok(Some((before, decoded(spec.try_into())?)))
}

/// Names the anonymous volumes that a service begins to use.
fn anonymous_notes(key: &ServiceKey, result: &v1::ApplyResult) -> Result<Vec<String>, Failure> {
    let Some(spec) = result.resolved.clone() else { return Ok(Vec::new()) };
    let (spec, before): (ServiceSpec, _) = (decoded(spec.try_into())?, versions(result)?);
    let had = before.as_ref().map(|(it, _)| it.spec.template.volumes()).unwrap_or_default();
    let note = |mount: &Mount| {
        let name = mount.volume().filter(|it| is_anonymous(it) && !had.contains(it))?;
        Some(format!(
            "note: the files of {key} in {} are kept in the volume {name}",
            one_line(mount.target())
        ))
    };
    Ok(spec.template.mounts().filter_map(note).collect())
}

/// Returns a note about a script that Compose would run again.
fn script_note(result: &v1::ApplyResult) -> Result<Option<String>, Failure> {
    let is_left = |_: &_| !result.rollout && result.paused_revision.is_none();
    let Some((before, spec)) = versions(result)?.filter(is_left) else { return Ok(None) };
    let command = match spec.mode.as_job() {
        Some(job) => job.follow_dependencies.then_some("job run"),
        None => before.spent_slots().values().any(|it| *it == ScriptState::Succeeded).then_some("restart"),
    };
    let key = before.key;
    Ok(command.map(|command| {
        format!("note: {key} is unchanged, and does not run again; `wharf {command} {key}` runs it")
    }))
}

impl Planned {
    fn differs(&self) -> bool {
        match self {
            Planned::Namespace(_, result) => result.outcome() != Outcome::Unchanged,
            Planned::ValueSet(_, result) => result.outcome() != Outcome::Unchanged,
            Planned::Service(_, result) => result.outcome() != Outcome::Unchanged,
            Planned::Affected(_) => true,
        }
    }
}
