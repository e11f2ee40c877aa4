//! The answer to an apply or its dry run: each declared object with its result.

use model::{Declaration, NamespaceDeclaration, ObjectKey, ServiceDeclaration, ValueSetDeclaration};
use proto::{
    ObjectResult,
    v1::{self, apply_result::Outcome},
};
use serde_json::Value as Json;

use super::{NETWORK_POLICIES, VALUE_SETS, hidden_domains, moved_routes, target, unsupported, warn_of};
use crate::{
    exit::Failure,
    host::ports,
    output::{
        plan::{self as show, Detail},
        say,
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
        Ok(Plan(planned))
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
        let result = |planned: &Planned| {
            if let Planned::Service(_, result) = planned { Some(result.clone()) } else { None }
        };
        let results: Vec<v1::ApplyResult> = self.0.iter().filter_map(result).collect();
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
