//! `--prune`: deletes the objects of an application that its manifests no longer contain.
//!
//! [`Pruning::of`] is pure, and runs twice: before the apply to list the objects, and after it with the new state. Only
//! objects that both runs select are deleted, in one request. Objects that a remaining one needs are kept, so the server
//! has no reason to refuse that request.

use std::collections::{BTreeMap, BTreeSet};

use model::{Declaration, Name, ObjectKey, ServiceKey, ValueSetKind, VolumeKey};
use proto::v1;

use super::{application::Application, inventory::Inventory};
use crate::{
    Client, Error,
    text::lines,
    volumes::{self, VolumeView},
};

#[derive(Debug, Default)]
pub struct Pruning {
    pub deleted: BTreeSet<ObjectKey>,
    /// The objects that stay although the manifests do not contain them, each with the reason.
    kept: BTreeMap<ObjectKey, String>,
    /// The volumes of the deleted services.
    pub volumes: Vec<VolumeKey>,
}

impl Pruning {
    pub fn of(application: &Application, declared: &[Declaration], known: &Inventory) -> Pruning {
        let keys: BTreeSet<ObjectKey> = declared.iter().map(Declaration::key).collect();
        let namespaces = namespaces_in_scope(&keys);
        let mut pruning = Pruning::default();
        for key in known.keys().filter(|key| !keys.contains(key)) {
            let Some(owner) = known.owner(&key) else { continue };
            // The same manifests can be applied to several namespaces, such as staging and production.
            let is_in_scope = namespaces.contains(key.namespace());
            if owner == application.name && is_in_scope {
                if application.inactive.contains(&key) {
                    pruning.kept.insert(key, "its profile is only inactive".to_owned());
                } else if let Some(why) = why_secret_stays(&key, known) {
                    pruning.kept.insert(key, why);
                } else {
                    pruning.deleted.insert(key);
                }
            } else if owner == application.name && application.is_unique() {
                pruning.kept.insert(key, "the manifests have no service or job in its namespace".to_owned());
            } else if application.former.contains(owner) && is_in_scope {
                pruning.kept.insert(key, format!("it belongs to application {owner}"));
            }
        }
        let mut specs: BTreeMap<_, _> =
            known.services.iter().map(|(key, found)| (key, &*found.spec)).collect();
        specs.extend(declared.iter().filter_map(Declaration::as_service).map(|new| (&new.key, &new.spec)));
        let needs = specs
            .into_iter()
            .flat_map(|(key, spec)| spec.required_objects(&key.namespace).map(move |needed| (key, needed)));
        let mut needs: Vec<(&ServiceKey, ObjectKey)> = needs.collect();
        // The server also counts the spec of a revision that was rolled back, until the service is applied again.
        for (set, found) in &known.sets {
            let others =
                found.users.iter().filter(|user| !keys.contains(&ObjectKey::Service((*user).clone())));
            needs.extend(others.map(|user| (user, ObjectKey::ValueSet(set.clone()))));
        }
        pruning.keep_needed(&needs, known);
        pruning
    }

    /// Keeps the objects that remaining services need, directly or indirectly.
    fn keep_needed(&mut self, needs: &[(&ServiceKey, ObjectKey)], known: &Inventory) {
        while let Some((user, needed)) = needs.iter().find(|(user, needed)| {
            self.deleted.contains(needed) && !self.deleted.contains(&ObjectKey::Service((*user).clone()))
        }) {
            self.deleted.remove(needed);
            let user = known.name(&ObjectKey::Service((*user).clone()));
            self.kept.insert(needed.clone(), format!("{user} needs it"));
        }
    }

    /// Lets the declared services take the routes of the deleted ones, as after a rename.
    pub(super) fn name_predecessors(&self, declared: &mut [Declaration]) {
        let services = declared.iter_mut().filter_map(Declaration::as_service_mut);
        for service in services.filter(|service| !service.spec.routes.is_empty()) {
            let deleted = self.deleted.iter().filter_map(ObjectKey::as_service);
            let neighbours = deleted.filter(|key| key.namespace == service.key.namespace);
            service.succeeds = neighbours.map(|key| key.name.clone()).collect();
        }
    }

    pub async fn find_volumes(&mut self, client: &mut Client) -> Result<(), Error> {
        let services = || self.deleted.iter().filter_map(ObjectKey::as_service);
        let is_left = |shown: &&VolumeView| {
            let is_deleted = |user: &str| {
                services().any(|key| key.namespace == shown.volume.key.namespace && key.name.as_str() == user)
            };
            let users = shown.users();
            !users.is_empty() && users.into_iter().all(is_deleted)
        };
        for namespace in services().map(|key| &key.namespace).collect::<BTreeSet<_>>() {
            let listing = volumes::list_again(client, Some(namespace)).await?;
            self.volumes.extend(listing.volumes.iter().filter(is_left).map(|shown| shown.volume.key.clone()));
        }
        Ok(())
    }

    /// Adds advice if the apply was refused because a service that it would delete has a port.
    pub fn explain(&self, failure: Error) -> Error {
        let Error { reason, holders, .. } = &failure;
        let mut services = self.deleted.iter().filter_map(ObjectKey::as_service);
        match services.find(|key| *reason == Some(v1::Reason::PortTaken) && holders.contains(key)) {
            Some(key) => failure.help(format!(
                "services are pruned only after the apply; run `wharf delete {key}` first, which keeps its volumes"
            )),
            None => failure,
        }
    }

    /// Returns a line for each object that stays.
    pub fn describe_kept(&self, known: &Inventory) -> String {
        lines(self.kept.iter().map(|(key, why)| format!("{} is kept, because {why}", known.name(key))))
    }

    /// Deletes the listed objects that are still obsolete. Returns what has become of them.
    pub(super) async fn execute(
        &self,
        client: &mut Client,
        application: &Application,
        declared: &[Declaration],
    ) -> Result<Pruning, Error> {
        let known = Inventory::all(client).await?;
        let mut now = Pruning::of(application, declared, &known);
        let mut done = Pruning { deleted: &self.deleted & &now.deleted, ..Pruning::default() };
        for key in self.deleted.difference(&now.deleted).filter(|key| known.contains(key)) {
            let why = now.kept.remove(key).unwrap_or_else(|| "its application has changed".to_owned());
            done.kept.insert(key.clone(), why);
        }
        if !done.deleted.is_empty() {
            client.delete(v1::DeleteRequest::from_iter(&done.deleted)).await?;
        }
        Ok(done)
    }
}

/// Returns the namespaces of the declared services and jobs or, if there are none, of the configs and secrets. Other
/// objects can be declared for all environments, while the services go to only one.
fn namespaces_in_scope(declared: &BTreeSet<ObjectKey>) -> BTreeSet<&Name> {
    let has_services = declared.iter().any(|key| key.as_service().is_some());
    let counts = |key: &&ObjectKey| match key {
        ObjectKey::Service(_) => true,
        ObjectKey::ValueSet(_) => !has_services,
        ObjectKey::Namespace(_) => false,
    };
    declared.iter().filter(counts).map(ObjectKey::namespace).collect()
}

/// Returns the reason to keep a secret. The cluster may have its only copy, and volumes outlive their services.
fn why_secret_stays(key: &ObjectKey, known: &Inventory) -> Option<String> {
    let ObjectKey::ValueSet(set) = key else { return None };
    (set.kind == ValueSetKind::Secret && known.with_volumes.contains(&set.namespace)).then(|| {
        let name = set.qualified_name();
        format!("the data in volumes of its namespace may need it; delete it with `wharf secret rm {name}`")
    })
}
