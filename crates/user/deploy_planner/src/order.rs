//! The further services that `start`, `stop`, `restart` and `down` concern, and the order in which they act on them.

use std::collections::{BTreeMap, BTreeSet};

use model::{Service, ServiceKey};

pub type Keys = BTreeSet<ServiceKey>;

/// The dependencies among deployed services.
#[derive(Debug)]
pub struct Graph(BTreeMap<ServiceKey, Keys>);

impl Graph {
    pub fn of<'a>(services: impl Iterator<Item = &'a Service>) -> Graph {
        Graph::new(services.map(|service| (service.key.clone(), service.dependencies().collect())).collect())
    }

    /// Takes only the dependencies that have `restart: true`.
    pub fn of_restarts<'a>(services: impl Iterator<Item = &'a Service>) -> Graph {
        let edges = services.map(|service| {
            let names = service.annotations.get(compose::RESTARTS_WITH).map_or("", String::as_str);
            let is_listed = |other: &ServiceKey| names.split(',').any(|name| name == other.name.as_str());
            (service.key.clone(), service.dependencies().filter(is_listed).collect())
        });
        Graph::new(edges.collect())
    }

    /// Dependencies on missing services are dropped.
    pub fn new(mut dependencies: BTreeMap<ServiceKey, Keys>) -> Graph {
        let deployed = Keys::from_iter(dependencies.keys().cloned());
        dependencies.values_mut().for_each(|needed| needed.retain(|key| deployed.contains(key)));
        Graph(dependencies)
    }

    pub fn dependencies(&self, key: &ServiceKey) -> Keys {
        self.0.get(key).cloned().unwrap_or_default()
    }

    pub fn with_dependencies(&self, chosen: Keys) -> Keys {
        closure(chosen, |key| self.dependencies(key))
    }

    pub fn with_dependents(&self, chosen: Keys) -> Keys {
        closure(chosen, |key| self.0.keys().filter(|other| self.0[*other].contains(key)).cloned().collect())
    }

    /// Groups the deployed ones among `chosen`, so that each group depends only on earlier ones, also indirectly.
    pub fn waves(&self, chosen: &Keys) -> Vec<Keys> {
        let (mut left, mut waves) = (Keys::from_iter(self.0.keys().cloned()), Vec::new());
        loop {
            let wave = Keys::from_iter(left.iter().filter(|key| self.0[*key].is_disjoint(&left)).cloned());
            if wave.is_empty() {
                return waves;
            }
            left = &left - &wave;
            waves.push(&wave & chosen);
        }
    }
}

/// Returns `keys` with all that can be reached from them.
fn closure(mut keys: Keys, next: impl Fn(&ServiceKey) -> Keys) -> Keys {
    let mut open = Vec::from_iter(keys.iter().cloned());
    while let Some(key) = open.pop() {
        open.extend(next(&key).into_iter().filter(|other| keys.insert(other.clone())));
    }
    keys
}
