//! Placement rules that concern reservations and other replicas, and the replicas that violate their rules.
//!
//! The scheduler never places a replica so that [`misplaced`] returns it. If two replicas conflict, only one of them
//! is misplaced. So repairs end, and two services never chase each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    Creation, Mode, Mount, Name, Node, NodeId, PlacementRules, Replica, ReplicaId, Service, ServiceKey, Slot,
    VolumeKey,
};
use store::State;

/// The services that influence where the replicas of one service go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Related {
    /// A node must have a replica of each of them.
    pub with: Vec<ServiceKey>,
    /// A node must have none of them, whichever of the two services has the rule. The text names that rule.
    pub apart: Vec<(ServiceKey, String)>,
    /// Whether a global service avoids this one. It is not in `apart`, because it would exclude every node. It leaves
    /// the nodes of this one instead.
    pub is_avoided_by_global: bool,
    /// The services that have to be on nodes with this one.
    pub followers: Vec<ServiceKey>,
    /// The services, including this one, whose replicas would have unwritten files in common with one on their node.
    pub sharing: BTreeSet<ServiceKey>,
}

impl Related {
    /// Whether another service has to know the nodes of this one in order to avoid them.
    pub(crate) fn is_avoided(&self) -> bool {
        !self.apart.is_empty() || self.is_avoided_by_global
    }
}

/// Returns the relations of all services that have any.
pub(crate) fn relations(state: &State) -> BTreeMap<ServiceKey, Arc<Related>> {
    let mut all: BTreeMap<ServiceKey, Related> = BTreeMap::new();
    for service in state.services() {
        let key = &service.key;
        for other in followed(state, service) {
            all.entry(other.clone()).or_default().followers.push(key.clone());
            all.entry(key.clone()).or_default().with.push(other);
        }
        for other in sharing(state, service) {
            // Either one can be placed first.
            all.entry(other.clone()).or_default().sharing.insert(key.clone());
            all.entry(key.clone()).or_default().sharing.insert(other);
        }
        for other in avoided(service) {
            let (own, reverse) = (format!("apartFrom: {}", other.name), format!("apartFrom of {}", key.name));
            let of_other = all.entry(other.clone()).or_default();
            match service.spec.mode {
                Mode::Global => of_other.is_avoided_by_global = true,
                Mode::Replicated | Mode::Job(_) => of_other.apart.push((key.clone(), reverse)),
            }
            all.entry(key.clone()).or_default().apart.insert(0, (other, own));
        }
    }
    all.into_iter().map(|(key, related)| (key, Arc::new(related))).collect()
}

/// See [`Related::sharing`]. Parts of a volume do not count for other services: programs rarely write a single file for
/// each other, and many services may mount the same one.
fn sharing(state: &State, service: &Service) -> BTreeSet<ServiceKey> {
    let mut all = BTreeSet::new();
    for mount in state.target_template(service).into_iter().flat_map(|template| template.mounts()) {
        let Mount::Volume { name, sub_path, shared: true, creation: Creation::Unwritten, .. } = mount else {
            continue;
        };
        let volume = VolumeKey::of_slot(&service.key, Slot::FIRST, name);
        let users =
            state.on_write_users(&volume).filter(|user| sub_path.is_none() || user.key == service.key);
        all.extend(users.map(|user| user.key.clone()));
    }
    all
}

fn sibling(service: &Service, name: &Name) -> ServiceKey {
    ServiceKey { namespace: service.key.namespace.clone(), name: name.clone() }
}

fn avoided(service: &Service) -> impl Iterator<Item = ServiceKey> {
    let others = service.spec.placement.apart_from.iter().filter(|name| **name != service.key.name);
    others.map(|name| sibling(service, name))
}

/// Iterates over the services in `with`. In a cycle, the service with the first name follows no other member of that
/// cycle, because one of them has to be placed first.
fn followed<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = ServiceKey> + 'a {
    let own = &service.key.name;
    let leads_back = move |start: &'a Name| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![start]);
        while let Some(name) = next.pop() {
            if name == own {
                return true;
            }
            if let Some(other) = state.service(&sibling(service, name)).filter(|_| name > own)
                && seen.insert(name)
            {
                next.extend(&other.spec.placement.with);
            }
        }
        false
    };
    service
        .spec
        .placement
        .with
        .iter()
        .filter(move |name| !leads_back(name))
        .map(|name| sibling(service, name))
}

/// Returns the rule by which the reservation of a node, or its absence, excludes a service.
pub fn excluding_reservation(rules: &PlacementRules, labels: &BTreeMap<String, String>) -> Option<String> {
    match (rules.reserved.as_deref(), labels.get(Node::RESERVED_LABEL)) {
        (Some(PlacementRules::ANY_NODE), _) | (None, None) => None,
        (Some(wanted), Some(purpose)) if wanted == purpose => None,
        (Some(wanted), _) => Some(format!("reserved: {wanted}")),
        (None, Some(purpose)) => Some(format!("a reservation for {purpose}")),
    }
}

/// Iterates over the placed replicas of a service that are not told to stop, without attempts.
pub(crate) fn serving<'a>(
    state: &'a State,
    key: &'a ServiceKey,
) -> impl Iterator<Item = (&'a Replica, NodeId)> + 'a {
    let kept = state.replicas_of(key).filter(|one| one.fills_slot());
    kept.filter_map(|replica| Some((&**replica, replica.node?)))
}

/// The nodes on which the rules of a service let its replicas stay, apart from `one_per`.
#[derive(Debug)]
pub struct Eligibility<'a> {
    rules: &'a PlacementRules,
    /// The nodes of each service that this one follows.
    with: Vec<BTreeSet<NodeId>>,
    /// The nodes of the services for which this one has to make way.
    apart: BTreeSet<NodeId>,
}

impl<'a> Eligibility<'a> {
    pub fn of(state: &State, service: &'a Service) -> Eligibility<'a> {
        let nodes_of = |key: ServiceKey| serving(state, &key).map(|(_, node)| node).collect::<BTreeSet<_>>();
        // If both services have the rule, the one with the later name moves.
        let makes_way = |key: &ServiceKey| {
            let other = state.service(key).filter(|_| *key > service.key);
            !other.is_some_and(|other| other.spec.placement.apart_from.contains(&service.key.name))
        };
        Eligibility {
            rules: &service.spec.placement,
            with: followed(state, service).map(nodes_of).collect(),
            apart: avoided(service).filter(makes_way).flat_map(nodes_of).collect(),
        }
    }

    /// Whether the rules allow a node with these effective labels.
    pub fn allows(&self, node: NodeId, labels: &BTreeMap<String, String>) -> bool {
        self.rules.lacking(labels).is_none()
            && excluding_reservation(self.rules, labels).is_none()
            && self.with.iter().all(|nodes| nodes.contains(&node))
            && !self.apart.contains(&node)
    }
}

/// Returns the label of `one_per`, unless the rule does not apply to the replicas that the service runs.
pub fn one_per<'a>(state: &State, service: &'a Service) -> Option<&'a String> {
    let spec = &service.spec;
    // A global service has one slot per node in any case.
    let label = spec.placement.one_per.as_ref().filter(|_| spec.mode != Mode::Global)?;
    // A rollback keeps the spec, but can return to a revision whose replicas all need the node of a volume.
    let earlier = state.target_template(service).filter(|template| **template != *spec.template);
    earlier.is_none_or(|template| !spec.needs_one_node(template)).then_some(label)
}

/// Returns the replicas of a replicated service that have to move, because their node violates its rules.
///
/// The lowest slot keeps a domain of `one_per`. A replica does not leave for a service in `with` that runs nowhere.
pub fn misplaced(state: &State, service: &Service) -> BTreeSet<ReplicaId> {
    let mut eligibility = Eligibility::of(state, service);
    eligibility.with.retain(|nodes| !nodes.is_empty());
    let mut labels_of: BTreeMap<NodeId, BTreeMap<String, String>> = BTreeMap::new();
    let mut holders: BTreeMap<String, Slot> = BTreeMap::new();
    let mut misplaced = BTreeSet::new();
    let one_per = one_per(state, service);
    // The replicas are ordered by slot.
    for (replica, id) in serving(state, &service.key) {
        let Some(node) = state.node(id) else { continue };
        let labels = labels_of.entry(id).or_insert_with(|| node.effective_labels());
        let holds_domain = one_per.is_none_or(|label| {
            let domain = labels.get(label);
            domain
                .is_some_and(|domain| *holders.entry(domain.clone()).or_insert(replica.slot) == replica.slot)
        });
        if !holds_domain || !eligibility.allows(id, labels) {
            misplaced.insert(replica.id);
        }
    }
    misplaced
}
