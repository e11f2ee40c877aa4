//! Commands that change configs and secrets.

use model::{Content, ValueSet, ValueSetKey};

use super::{Changes, Outcome, Rejected};
use crate::{PutValueSet, State, value_sets::routes_use};

impl State {
    pub(super) fn put_value_set(&mut self, put: PutValueSet) -> Result<(Outcome, Changes), Rejected> {
        let PutValueSet { key, labels, annotations, content, values, at } = put;
        if values.is_none() && self.value_sets.content(content).is_none() {
            return Err(Rejected::NoValueSet(key));
        }
        let created_at = self.value_sets.get(&key).map_or(at, |known| known.created_at);
        let new = values.map(|values| Content { id: content, set: key.clone(), values, created_at: at });
        let version = self.version;
        // Routes follow the current values without a rollout.
        let routed = self.routed_services().filter(|one| one.key.namespace == key.namespace);
        let services = routed.filter(|one| routes_use(&one.spec, &key)).map(|one| one.key.clone()).collect();
        let set = ValueSet { key, labels, annotations, content, version, created_at, changed_at: at };
        self.value_sets.put(set, new);
        Ok((Outcome::Done, Changes { services, ..Changes::default() }))
    }

    pub(super) fn delete_value_set(&mut self, key: ValueSetKey) -> Result<(Outcome, Changes), Rejected> {
        if self.value_sets.get(&key).is_none() {
            return Err(Rejected::NoValueSet(key));
        }
        let users: Vec<_> = self.services_using(&key).cloned().collect();
        if !users.is_empty() {
            return Err(Rejected::ValueSetInUse { set: key, users });
        }
        self.value_sets.remove(&key);
        Ok((Outcome::Deleted, Changes::default()))
    }
}
