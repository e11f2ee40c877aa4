//! The virtual addresses of services during an upgrade, until all servers can store them in the state.
//!
//! Every leader assigns them in the order in which the services were created, as leaders of earlier versions do. If two
//! names have the same hash and the older service is deleted, the next leader gives its address to the other service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use model::ServiceKey;
use store::{State, VirtualRange};

#[derive(Debug, Default)]
pub(crate) struct UnstoredAddresses {
    range: VirtualRange,
    by_service: BTreeMap<ServiceKey, Ipv4Addr>,
    taken: BTreeSet<Ipv4Addr>,
}

impl UnstoredAddresses {
    /// Replaces the addresses that are not in the cluster's range any more. Returns whether the range has changed.
    pub(crate) fn update_range(&mut self, state: &State) -> bool {
        let range = state.virtual_range();
        if range == self.range {
            return false;
        }
        self.by_service.retain(|_, address| range.contains(*address));
        self.taken = self.by_service.values().copied().collect();
        self.range = range;
        let mut services: Vec<_> = state.services().collect();
        services.sort_by_key(|service| service.created_at);
        for service in services {
            self.assign(&service.key);
        }
        true
    }

    /// Returns the address of the service, and assigns one if it has none. `None` if there is no free one.
    pub(crate) fn assign(&mut self, service: &ServiceKey) -> Option<Ipv4Addr> {
        if let Some(address) = self.by_service.get(service) {
            return Some(*address);
        }
        let address = self.range.choose(service, |address| self.taken.contains(&address))?;
        self.taken.insert(address);
        self.by_service.insert(service.clone(), address);
        Some(address)
    }

    pub(crate) fn release(&mut self, service: &ServiceKey) {
        if let Some(address) = self.by_service.remove(service) {
            self.taken.remove(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> ServiceKey {
        ServiceKey { namespace: "shop".parse().unwrap(), name: format!("web-{number}").parse().unwrap() }
    }

    #[test]
    fn addresses_are_stable_and_different() {
        let mut addresses = UnstoredAddresses::default();
        assert!(addresses.update_range(&State::default()));
        let all: Vec<Ipv4Addr> = (0..5_000).filter_map(|number| addresses.assign(&key(number))).collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), 5_000);
        assert_eq!(
            all[0],
            Ipv4Addr::new(10, 114, 52, 105),
            "leaders of earlier versions assign this address"
        );
        assert!(!addresses.update_range(&State::default()));
        assert_eq!(addresses.assign(&key(7)), Some(all[7]));
        addresses.release(&key(7));
        assert!(!addresses.taken.contains(&all[7]));
    }
}
