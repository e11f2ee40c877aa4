//! Configs on the simulated cluster, and the checks of their versions.
//!
//! Some services have a config of their own, which their main container uses as an environment variable. Each request
//! that changes it has another value. Nodes store the values of their replicas, as real agents do.

use std::collections::{BTreeMap, BTreeSet};

use agent_core::{ActionError, ContainerId};
use manager::View;
use model::{
    Assignment, ContentId, Declaration, Desired, EnvValue, Millis, ReplicaTemplate, Service, ServiceKey,
    TextPart, TextTemplate, ValueRef, ValueSetDeclaration, ValueSetKey, ValueSetKind, Values,
    value_set::UNNAMED,
};
use store::State;

use crate::{
    bug::Bug,
    plan::{ServiceDraft, UserRequest},
    world::World,
};

const VARIABLE: &str = "SETTING";

#[derive(Debug, Default)]
pub(crate) struct NodeValues {
    /// The contents on the disk of each node.
    stored: BTreeMap<usize, BTreeSet<ContentId>>,
    /// The values that users have set with success.
    acknowledged: BTreeSet<(ValueSetKey, String)>,
}

impl NodeValues {
    pub(crate) fn forget_acknowledged(&mut self) {
        self.acknowledged.clear();
    }
}

/// Lets a service use its config.
pub(crate) fn add_to(service: &ServiceKey, draft: &mut ServiceDraft) {
    let name = service.name.clone();
    let used = ValueRef { kind: ValueSetKind::Config, name, key: None, content: None };
    let text = EnvValue::Template(TextTemplate(vec![TextPart::Value(used)]));
    draft.spec.template.main.env.insert(VARIABLE.to_owned(), text);
}

/// Returns the config of a service with the value of this request.
pub(crate) fn declaration(service: &ServiceKey, planned: usize) -> Declaration {
    Declaration::ValueSet(ValueSetDeclaration {
        key: set_of(service),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        values: Some(Values::from([(UNNAMED.to_owned(), planned.to_string().as_str().into())])),
        merge: false,
    })
}

fn set_of(service: &ServiceKey) -> ValueSetKey {
    let ServiceKey { namespace, name } = service.clone();
    ValueSetKey { kind: ValueSetKind::Config, namespace, name }
}

fn contents_of(template: &ReplicaTemplate) -> BTreeSet<ContentId> {
    template.value_refs().filter_map(|used| used.content).collect()
}

impl World {
    /// Notes that a config has the value of this request.
    pub(crate) fn value_acknowledged(&mut self, config: &ValueSetKey, planned: usize) {
        self.values.acknowledged.insert((config.clone(), planned.to_string()));
    }

    /// Copies missing values to a node that prepares a replica.
    pub(crate) fn values_fetch(&mut self, node: usize, assignment: &Assignment) -> Result<(), ActionError> {
        let used = contents_of(&assignment.template);
        let server = self.connected_server(node, Millis::ZERO).map(|(server, _)| server);
        let view = server.and_then(|server| self.servers[server].published.as_ref());
        let stored = self.values.stored.entry(node).or_default();
        for content in used {
            if stored.contains(&content) {
                continue;
            }
            let view = view.ok_or_else(|| ActionError::of_node("no server has the values"))?;
            if view.state.value_sets().content(content).is_none() {
                return Err(ActionError::of_node("the server does not know the values"));
            }
            stored.insert(content);
        }
        Ok(())
    }

    pub(crate) fn lacks_values(view: &View, assignment: &Assignment) -> bool {
        contents_of(&assignment.template).iter().any(|id| view.state.value_sets().content(*id).is_none())
    }

    /// Removes the values that no replica of the node uses.
    pub(crate) fn values_collect(&mut self, node: usize) {
        let Some(agent) = &self.nodes[node].agent else { return };
        let used = if self.cx.has(Bug::DropValues) { BTreeSet::new() } else { agent.core.contents() };
        self.values.stored.entry(node).or_default().retain(|content| used.contains(content));
    }

    /// Checks that a container starts with the values of its revision.
    pub(crate) fn values_open(&mut self, node: usize, id: &ContainerId, assignment: &Assignment) {
        let mut given = contents_of(&assignment.template);
        let stored = self.values.stored.entry(node).or_default();
        if let Some(missing) = given.iter().find(|content| !stored.contains(content)) {
            let detail = format!("{id} on node {node}: content {missing}");
            self.cx.violate("nodes keep the values of their replicas", detail);
        }
        let Some(state) = self.logs.state_at(self.agreement.newest()) else { return };
        if self.cx.has(Bug::MixValues) {
            let current = state.value_sets().current(&set_of(&assignment.service));
            given = current.filter(|_| !given.is_empty()).map(|content| content.id).into_iter().collect();
        }
        // A node without a server may start replicas whose service no longer exists.
        let is_wanted = state.replica(id.replica).is_some_and(|replica| replica.desired != Desired::Stopped);
        let revision = state.revision(&assignment.service, assignment.revision).filter(|_| is_wanted);
        let expected = revision.map(|revision| contents_of(&revision.template));
        // A restored state adopts a replica under a revision of its own.
        if expected.as_ref().is_some_and(|expected| *expected != given)
            && !self.cx.exempts(crate::Exemption::ReplicaUnknownAfterRestore, self.is_adopted(id.replica))
        {
            let detail = format!("{id} has {given:?}, its revision {expected:?}");
            self.cx.violate("replicas have the values of their revision", detail);
        }
    }

    /// Checks that the state has the contents of all kept revisions, and no others except the current ones.
    pub(crate) fn check_values(&mut self) {
        let Some(state) = self.logs.state_at(self.agreement.newest()) else { return };
        if let Some(detail) = wrong_contents(state) {
            self.cx.violate("values are kept as long as they are needed", detail);
        }
    }

    /// Returns the reason why a service does not use an acknowledged value of its config yet.
    pub(crate) fn unsettled_values(&self, view: &View, service: &Service) -> Option<String> {
        let key = &service.key;
        let returns_to_earlier = |request: &UserRequest| match request {
            UserRequest::Undo(of) | UserRequest::Restart(of) => of == key,
            other => matches!(other, UserRequest::UndoRelease(_)),
        };
        if self.plan.requests.iter().any(|(_, request)| returns_to_earlier(request)) {
            return None;
        }
        let config = set_of(key);
        let current = view.state.value_sets().current(&config)?;
        let value = String::from_utf8_lossy(&current.values.get(UNNAMED)?.0).into_owned();
        let used = contents_of(&service.spec.template);
        let is_late = !used.is_empty()
            && !used.contains(&current.id)
            && self.values.acknowledged.contains(&(config, value));
        is_late.then(|| format!("{key} uses {used:?} instead of {}", current.id))
    }
}

fn wrong_contents(state: &State) -> Option<String> {
    let revisions = state.services().flat_map(|service| state.revisions(&service.key));
    let used: BTreeSet<ContentId> = revisions.flat_map(|revision| contents_of(&revision.template)).collect();
    let current: BTreeSet<ContentId> = state.value_sets().iter().map(|set| set.content).collect();
    let kept: BTreeSet<ContentId> = state.value_sets().contents().map(|content| content.id).collect();
    let needed: BTreeSet<ContentId> = used.union(&current).copied().collect();
    (kept != needed).then(|| format!("{kept:?} are kept, {needed:?} are needed"))
}
