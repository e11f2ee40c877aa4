//! Commands that change namespaces.

use std::sync::Arc;

use model::{Name, Namespace, ServiceKey};

use super::{Changes, Outcome, Rejected};
use crate::{PutNamespace, State};

impl State {
    /// The services without rules of their own change too: their nodes enforce those of the namespace.
    pub(super) fn put_namespace(&mut self, put: PutNamespace) -> Result<(Outcome, Changes), Rejected> {
        let PutNamespace { name, labels, annotations, allow_from, domains, allowance, at } = put;
        let known = self.namespaces.get(&name);
        if known.is_none() && self.namespaces.len() >= State::MAX_NAMESPACES {
            return Err(Rejected::TooManyNamespaces);
        }
        if self.is_clearing(&name) {
            return Err(Rejected::NamespaceClearing(name));
        }
        if allowance.previews.is_none() {
            self.check_no_previews(&name)?;
        }
        // A new `deleteAfter` counts from now, so that it does not delete previews at once.
        let lifetime = |allowance: &model::Allowance| allowance.previews.as_ref()?.delete_after;
        let renews = known.and_then(|known| lifetime(&known.allowance)) != lifetime(&allowance);
        let created_at = known.map_or(at, |known| known.created_at);
        let version = self.version;
        let changes = self.changes_of_namespace(&name);
        let namespace = Namespace {
            name: name.clone(),
            labels,
            annotations,
            allow_from,
            domains,
            allowance,
            version,
            created_at,
            changed_at: at,
        };
        self.namespaces.insert(name.clone(), Arc::new(namespace));
        self.previews.remove(&name);
        self.change_previews(|preview| preview.parent == name, |before| if renews { at } else { before });
        Ok((Outcome::Done, changes))
    }

    /// Only an empty namespace can be deleted, because its services would otherwise lose their protection. Services that
    /// are being deleted do not count.
    pub(super) fn delete_namespace(&mut self, name: Name) -> Result<(Outcome, Changes), Rejected> {
        if !self.namespaces.contains_key(&name) {
            return Err(Rejected::NoNamespace(name));
        }
        self.check_no_previews(&name)?;
        let remaining = self.services_in(&name).filter(|service| service.deleting_since.is_none());
        let remaining: Vec<ServiceKey> = remaining.map(|service| service.key.clone()).collect();
        if !remaining.is_empty() {
            return Err(Rejected::NamespaceInUse { namespace: name, remaining });
        }
        let changes = self.changes_of_namespace(&name);
        self.namespaces.remove(&name);
        Ok((Outcome::Deleted, changes))
    }

    fn check_no_previews(&self, parent: &Name) -> Result<(), Rejected> {
        match self.previews_of(parent).next() {
            Some(preview) => {
                Err(Rejected::HasPreviews { parent: parent.clone(), preview: preview.name.clone() })
            }
            None => Ok(()),
        }
    }

    fn changes_of_namespace(&self, name: &Name) -> Changes {
        let names = || self.previews_of(name).map(|preview| &preview.name).chain([name]);
        let members =
            names().flat_map(|name| self.services_in(name)).filter(|it| !it.spec.networks.is_empty());
        let services = names().flat_map(|name| self.services_under_rules_of(name)).chain(members);
        let services = services.map(|service| service.key.clone()).collect();
        Changes { services, ..Changes::default() }
    }
}
