//! Declared namespaces, and the check that all nodes enforce network policies.

use model::{FeatureLevel, Name, NamespaceDeclaration, ObjectKey, Timestamp, UnreachableReason};
use store::{Command, PutNamespace, State};

use crate::{
    Applied, AppliedNamespace, Codec, Manager, RequestError,
    requests::{ObjectChange, limits},
};

impl<C: Codec> Manager<C> {
    pub(crate) fn namespace_change(&self, at: Timestamp, declared: NamespaceDeclaration) -> ObjectChange {
        let NamespaceDeclaration { name, labels, annotations, allow_from, domains, allowance } = declared;
        let differs = self.proposed_state().namespace(&name).is_none_or(|known| {
            (&labels, &annotations, &allow_from, &domains, &allowance)
                != (&known.labels, &known.annotations, &known.allow_from, &known.domains, &known.allowance)
        });
        let put =
            PutNamespace { name: name.clone(), labels, annotations, allow_from, domains, allowance, at };
        (ObjectKey::Namespace(name), differs.then_some(Command::PutNamespace(put)))
    }

    /// Returns an error if a request sets rules about callers that some node would not enforce. Every node matters: each
    /// accepts connections from outside for the replicas of all nodes.
    ///
    /// Nodes that are down do not count. Their replicas are replaced.
    pub(crate) fn check_enforcement(
        &self,
        (before, after): (&State, &State),
        declared: &[ObjectKey],
    ) -> Result<(), RequestError> {
        let rules = |state: &State, key: &ObjectKey| match key {
            ObjectKey::Service(key) => state.service(key)?.spec.allow_from.clone(),
            ObjectKey::Namespace(name) => state.namespace(name)?.allow_from.clone(),
            ObjectKey::ValueSet(_) => None,
        };
        let sets_rules = |key| rules(after, key).is_some_and(|new| Some(new) != rules(before, key));
        if !declared.iter().any(sets_rules) {
            return Ok(());
        }
        let (mut older, mut away) = (Vec::new(), Vec::new());
        for node in after.nodes().filter(|node| node.down_since.is_none()) {
            let report = self.observed.node(node.info.id);
            let name = node.info.name.to_string();
            match report.filter(|it| it.unreachable_reason != Some(UnreachableReason::NotConnectedYet)) {
                None => away.push(name),
                Some(report) if report.level < FeatureLevel::NETWORK_POLICY => older.push(name),
                Some(_) => {}
            }
        }
        match older.is_empty() && away.is_empty() {
            true => Ok(()),
            false => Err(RequestError::NotEnforced { older, away }),
        }
    }
}

pub(crate) fn applied_namespace(name: Name, before: &State, after: &State) -> Applied {
    Applied::Namespace(AppliedNamespace {
        previous: before.namespace(&name).cloned(),
        current: after.namespace(&name).cloned(),
        services: after.services_under_rules_of(&name).map(|service| service.key.clone()).collect(),
        warnings: limits::effects::warnings((before, after), &name),
        name,
    })
}
