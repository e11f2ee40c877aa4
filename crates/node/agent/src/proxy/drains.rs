//! Decides how long the requests of this node's proxy delay the stop of a replica on this node.
//!
//! The leader does not know of stops for a probe or a shutdown. For its own stops, it waits for all proxies. The time
//! here begins when the replica leaves the configuration, so both waits end together.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use model::{Millis, ProxyConfig, RouteTimeouts, ServiceKey};

/// The ends of the drain timeouts of replicas that have left the configuration, with their services if known.
#[derive(Debug, Default)]
pub(super) struct Drains(BTreeMap<Ipv4Addr, (Instant, Option<ServiceKey>)>);

impl Drains {
    /// Starts the timeouts of the replicas that only `old` has.
    pub(super) fn configured(&mut self, old: &ProxyConfig, new: &ProxyConfig, now: Instant) {
        for (key, service) in &old.services {
            let limit = service.listed.routes.iter().map(|listed| listed.route.timeouts.drain).max();
            let stays = |address: &Ipv4Addr| {
                new.services.get(key).is_some_and(|it| it.backends.contains_key(address))
            };
            for address in service.backends.keys().filter(|address| !stays(address)) {
                self.0.insert(*address, (after(now, limit.unwrap_or(Millis::ZERO)), Some(key.clone())));
            }
        }
        // The news that clients wait can arrive after the replica has left.
        for (end, key) in self.0.values_mut() {
            let holding = key.iter().filter_map(|key| new.services.get(key)).filter(|it| it.listed.holds);
            let limits =
                holding.flat_map(|it| &it.listed.routes).map(|it| it.route.timeouts.drain_while_holding());
            *end = limits.max().map_or(*end, |limit| after(now, limit).min(*end));
        }
    }

    /// Returns those of the draining replicas whose timeouts have not ended, and forgets all that do not drain.
    pub(super) fn awaited(&mut self, draining: &BTreeSet<Ipv4Addr>, now: Instant) -> BTreeSet<Ipv4Addr> {
        self.0.retain(|address, _| draining.contains(address));
        // An earlier agent has removed the unknown ones.
        let default = after(now, RouteTimeouts::default().drain);
        draining
            .iter()
            .copied()
            .filter(|address| now < self.0.entry(*address).or_insert((default, None)).0)
            .collect()
    }
}

fn after(now: Instant, limit: Millis) -> Instant {
    now + Duration::from_millis(limit.0)
}

#[cfg(test)]
mod tests {
    use model::RevisionNumber;

    use super::*;
    use crate::proxy::contents::tests::{config, route};

    #[test]
    fn requests_delay_a_stop_for_the_longest_drain_timeout_of_the_service() {
        let routes = [2, 5].map(|seconds| {
            let mut listed = route("a.test");
            listed.route.timeouts.drain = Millis::from_secs(seconds);
            listed
        });
        let (new, address) = (config(routes.to_vec()), Ipv4Addr::new(10, 64, 0, 2));
        let mut old = new.clone();
        old.services
            .values_mut()
            .for_each(|service| service.backends = [(address, RevisionNumber(1))].into());
        let (mut drains, start, draining) = (Drains::default(), Instant::now(), BTreeSet::from([address]));
        drains.configured(&old, &new, start);
        assert_eq!(drains.awaited(&draining, start + Duration::from_secs(4)), draining);
        assert_eq!(drains.awaited(&draining, start + Duration::from_secs(5)), BTreeSet::new());
        assert_eq!(drains.awaited(&draining, start + Duration::from_secs(6)), BTreeSet::new());
    }
}
