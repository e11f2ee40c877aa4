//! Applications: the groups of objects within which `--prune` deletes. An annotation stores the owner of each object.
//!
//! Paths differ between checkouts and are equal between applications, so they identify nothing. An apply instead belongs
//! to the application of the services and jobs that it declares and that already exist. Configs and secrets do not count
//! beside those, because applications share them. Namespaces have no owner. Start at [`Application::of`].
//!
//! Invariants:
//! - Without options, an apply records an owner only for objects that it creates. So it never joins two applications,
//!   and writes an object that is otherwise unchanged only to remove its owner.
//! - A config or secret that is declared without values has no owner, because the cluster has the only copy of them.
//! - The annotation in a manifest is never stored. Such a manifest is an export, which can contain several applications
//!   or be the template of another one.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
};

use model::{
    Declaration, Name, ObjectKey, Route, Service, ServiceDeclaration, ServiceKey, Trigger, ValueSetKind,
    Volume,
};

use super::inventory::Inventory;
use crate::{
    Error,
    text::{lines, one_line},
};

pub const ANNOTATION: &str = Service::APPLICATION;
/// The start of names that no user has chosen. The rest is random.
const GENERATED: &str = "auto-";

/// The options `--prune` and `--application`.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    pub prune: bool,
    pub application: Option<Name>,
    /// The services of inactive Compose profiles, which are not pruned.
    pub inactive: BTreeSet<ObjectKey>,
    /// The application of the orphans of a Compose project, which it has again after `wharf down`.
    pub of_orphans: Option<String>,
    /// The annotation [`Volume::ORIGIN`] for each service of a Compose project.
    pub origins: BTreeMap<ServiceKey, String>,
    /// Whether unchanged services get their new origin too.
    pub takes_over: bool,
}

/// The application of one apply.
#[derive(Debug)]
pub struct Application {
    pub name: String,
    /// Whether the name was generated for this apply.
    pub is_new: bool,
    /// The applications from which `--application` takes objects.
    pub former: BTreeSet<String>,
    /// See [`Ownership::inactive`].
    pub inactive: BTreeSet<ObjectKey>,
    /// The declared objects that get this owner.
    joining: BTreeSet<ObjectKey>,
    /// The declared objects that lose their owner.
    leaving: BTreeSet<ObjectKey>,
}

impl Application {
    /// Returns an error if the apply prunes and its application is uncertain.
    pub fn of(
        declared: &[Declaration],
        known: &Inventory,
        options: &Ownership,
    ) -> Result<Application, Error> {
        let has_services = declared.iter().any(|declaration| declaration.as_service().is_some());
        let keys = || declared.iter().map(Declaration::key);
        let mut deciding = by_owner(keys().filter(|key| key.as_service().is_some() == has_services), known);
        let name = match &options.application {
            Some(name) => Some(name.to_string()),
            None if deciding.is_empty() && options.of_orphans.is_some() => options.of_orphans.clone(),
            None => {
                let of_services = by_owner(known.keys().filter(|key| key.as_service().is_some()), known);
                if !has_services {
                    deciding.retain(|owner, _| !of_services.contains_key(owner));
                }
                let only = deciding.keys().next().filter(|_| deciding.len() == 1);
                let candidates = if deciding.is_empty() { &by_owner(keys(), known) } else { &deciding };
                // A first release that was taken back leaves only configs and secrets.
                let matters = |owner: &&str| !has_services || of_services.contains_key(owner);
                if options.prune && only.is_none() && candidates.keys().any(matters) {
                    return Err(ambiguous(candidates, known));
                }
                only.map(|name| (*name).to_owned())
            }
        };
        let is_new = name.is_none();
        let name =
            name.unwrap_or_else(|| format!("{GENERATED}{:012x}", RandomState::new().hash_one(0) >> 16));
        let taken = deciding.into_keys().filter(|owner| options.application.is_some() && *owner != name);
        let former: BTreeSet<String> = taken.map(str::to_owned).collect();
        let joins = |declaration: &&Declaration| match known.owner(&declaration.key()) {
            _ if lacks_values(declaration) => false,
            Some(owner) => former.contains(owner),
            None => may_adopt(declaration, known, options),
        };
        let joining = declared.iter().filter(joins).map(Declaration::key).collect();
        let without_values = declared.iter().filter(|one| lacks_values(one)).map(Declaration::key);
        let leaving = without_values.filter(|key| known.owner(key).is_some()).collect();
        Ok(Application { name, is_new, former, inactive: options.inactive.clone(), joining, leaving })
    }

    /// Returns the way to rename a service if a declared one has its route, and all declared services are new. Their
    /// application is new too, so `--prune` alone keeps the earlier service. A route proves no rename: it may be a mistake
    /// in another application.
    pub fn rename_advice(declared: &[Declaration], known: &Inventory) -> Option<String> {
        let has_route_of = |new: &ServiceDeclaration, old: &Service| {
            let is_taken = |route: Route| {
                old.spec.all_routes().any(|its| its.host == route.host && its.selector() == route.selector())
            };
            new.key.namespace == old.key.namespace && new.spec.all_routes().any(is_taken)
        };
        let new = || declared.iter().filter_map(Declaration::as_service);
        let mut others = known.services.values().filter(|old| new().all(|new| new.key != old.key));
        let old = others.find(|old| new().any(|new| has_route_of(new, old)))?;
        Some(format!(
            "no service of these manifests exists yet, so to rename {}, name its application once: `--prune \
             --application {}`. `wharf diff` with these options shows what that deletes",
            old.key,
            one_line(old.annotations.get(ANNOTATION)?)
        ))
    }

    /// Whether no other application can have this name, in any namespace.
    pub fn is_unique(&self) -> bool {
        self.name.starts_with(GENERATED)
    }

    pub fn changes_owner(&self, key: &ObjectKey) -> bool {
        self.joining.contains(key) || self.leaving.contains(key)
    }

    /// Sets the owner of the objects that join the application, and removes that of those that leave theirs.
    pub fn record(&self, declared: &mut [Declaration]) {
        for declaration in declared.iter_mut().filter(|declaration| self.changes_owner(&declaration.key())) {
            let joins = self.joining.contains(&declaration.key());
            set_owner(declaration, joins.then_some(self.name.as_str()));
            // An object at the limit of its annotations remains valid, and is never pruned.
            if manifest::check_declaration(declaration).is_err() {
                set_owner(declaration, None);
            }
        }
    }

    /// Returns a line for each existing object that gets another owner.
    pub fn describe_adoptions(&self, known: &Inventory) -> String {
        // A dry run generates another name than the apply.
        let to =
            if self.is_new { "a new application".to_owned() } else { format!("application {}", self.name) };
        let line = |key: &ObjectKey| {
            let from = known.owner(key).map(|owner| format!(" instead of {owner}")).unwrap_or_default();
            format!("{} will belong to {to}{from}", known.name(key))
        };
        let left = |key| {
            format!("{} will belong to no application, because its manifest has no values", known.name(key))
        };
        let joining = self.joining.iter().filter(|key| known.contains(key)).map(line);
        lines(joining.chain(self.leaving.iter().map(left)))
    }
}

/// Gives all declarations the owner and the origin that their objects have now, so that a plan shows only changes by
/// the user.
pub(super) fn keep_owners(declared: &mut [Declaration], known: &Inventory) {
    for declaration in declared {
        set_owner(declaration, known.owner(&declaration.key()));
        if let Declaration::Service(service) = declaration {
            let origin = known.services.get(&service.key).and_then(|it| it.annotations.get(Volume::ORIGIN));
            service.annotations.remove(Volume::ORIGIN);
            service.annotations.extend(origin.map(|origin| (Volume::ORIGIN.to_owned(), origin.clone())));
        }
    }
}

fn set_owner(declaration: &mut Declaration, owner: Option<&str>) {
    let annotations = match declaration {
        Declaration::Service(service) => &mut service.annotations,
        Declaration::ValueSet(set) => &mut set.annotations,
        Declaration::Namespace(_) => return,
    };
    match owner {
        Some(owner) => annotations.insert(ANNOTATION.to_owned(), owner.to_owned()),
        None => annotations.remove(ANNOTATION),
    };
}

fn lacks_values(declaration: &Declaration) -> bool {
    matches!(declaration, Declaration::ValueSet(set) if set.values.is_none())
}

/// Whether a declared object without an owner gets one.
fn may_adopt(declaration: &Declaration, known: &Inventory, options: &Ownership) -> bool {
    let (exists, is_named) = (known.contains(&declaration.key()), options.application.is_some());
    let annotations = match declaration {
        Declaration::Service(service) => {
            if service.spec.mode.as_job().is_some_and(|job| job.trigger == Trigger::Attach) {
                return false;
            }
            &service.annotations
        }
        // It may have been created with `wharf secret set`.
        Declaration::ValueSet(set) if set.key.kind == ValueSetKind::Secret && exists => return is_named,
        Declaration::ValueSet(set) => &set.annotations,
        Declaration::Namespace(_) => return false,
    };
    is_named || options.prune || !(exists || annotations.contains_key(ANNOTATION))
}

/// Returns the owners of the objects, each with one of its objects.
fn by_owner(keys: impl Iterator<Item = ObjectKey>, known: &Inventory) -> BTreeMap<&str, ObjectKey> {
    keys.filter_map(|key| Some((known.owner(&key)?, key))).collect()
}

fn ambiguous(candidates: &BTreeMap<&str, ObjectKey>, known: &Inventory) -> Error {
    let failure = Error::new("it is unclear which application these manifests are; nothing was changed");
    let cause = |(owner, key): (&&str, &ObjectKey)| {
        one_line(&format!("{} belongs to application {owner}", known.name(key)))
    };
    candidates.iter().map(cause).fold(failure, Error::because).help(
        "add `--application NAME` once, with one of these names or a new one; `wharf diff` with the same options \
         shows what that deletes",
    )
}
