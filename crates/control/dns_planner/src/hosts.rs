//! Decides which hosts are in the records of a zone. [`model::HostListing`] has the states.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use model::{
    HostListing, Millis, Name, Node, NodeId, Scheduling, Timestamp, ZoneHost, ZoneSettings, is_public,
};
use store::{Observations, State};

/// The node label that replaces the public addresses which a host finds itself. Commas separate them.
pub const ADDRESS_LABEL: &str = "public-addresses";
/// The time for which a doubtful host stays. Agents restart, and find a new leader, in less.
const GRACE: Millis = Millis::from_secs(10);
/// The time for which a host has to be healthy before it returns.
const PROBATION: Millis = Millis::from_secs(60);

#[derive(Clone, Debug)]
pub struct Host {
    pub node: NodeId,
    pub name: Name,
    pub health: Health,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    Good(Vec<IpAddr>),
    /// The host leaves if this lasts.
    Doubtful(&'static str),
    Unfit(&'static str),
}

/// The answer of a node about its proxy.
#[derive(Clone, Debug)]
pub struct Proxy {
    pub is_listening: bool,
    pub fails_health_check: bool,
    /// The addresses of its default routes.
    pub addresses: Vec<IpAddr>,
}

pub fn judge(
    state: &State,
    observed: &Observations,
    settings: &ZoneSettings,
    node: &Node,
    proxy: Option<&Proxy>,
) -> Health {
    let listeners = &state.routing().settings().listeners;
    let needed = BTreeSet::from_iter(state.routes().flat_map(|(_, route)| route.needed_ports(listeners)));
    let has_closed_port = state.nodes().any(|tester| {
        let symptoms = observed.symptoms(tester.info.id).filter(|_| observed.is_ready(tester.info.id));
        symptoms.is_some_and(|it| {
            let own = it.failing_ports.iter().filter(|_| tester.info.id == node.info.id);
            let of_neighbour = it.neighbour_ports.iter().filter(|_| it.neighbour == Some(node.info.id));
            own.chain(of_neighbour).any(|port| needed.contains(port))
        })
    });
    match proxy {
        _ if !state.routing().settings().runs_on(node) => Health::Unfit("it runs no proxy"),
        _ if node.down_since.is_some() => Health::Unfit("it is down"),
        _ if matches!(node.scheduling, Scheduling::Draining { .. }) => Health::Unfit("it is drained"),
        None => Health::Doubtful("it does not answer"),
        // No proxy runs while there are no routes.
        Some(Proxy { is_listening: false, .. }) if !needed.is_empty() => {
            Health::Doubtful("its proxy does not listen")
        }
        Some(Proxy { fails_health_check: true, .. }) => Health::Doubtful("it fails its health check"),
        Some(_) if has_closed_port => Health::Doubtful("a port of its proxy does not answer"),
        Some(_) if settings.is_private => Health::Good(vec![node.info.address.into()]),
        Some(proxy) => public_addresses(node.effective_labels().get(ADDRESS_LABEL), &proxy.addresses),
    }
}

/// The address from which servers see a host does not count, because it can be that of an office's router. Such a router
/// also blocks incoming IPv6.
pub(crate) fn public_addresses(label: Option<&String>, found: &[IpAddr]) -> Health {
    const MAX_ADDRESSES: usize = 4;
    if let Some(label) = label {
        return match label.split(',').take(MAX_ADDRESSES).map(|it| it.trim().parse()).collect() {
            Ok(addresses) => Health::Good(addresses),
            Err(_) => Health::Unfit("its label public-addresses is no list of addresses"),
        };
    }
    let is_global = |address: &IpAddr| match address {
        IpAddr::V4(it) => is_public(*it),
        IpAddr::V6(it) => matches!(it.segments()[0], 0x2000..0x4000),
    };
    let global = Vec::from_iter(found.iter().copied().filter(is_global).take(MAX_ADDRESSES));
    match global.iter().any(IpAddr::is_ipv4) {
        true => Health::Good(global),
        false => Health::Unfit("it knows no public address; if it has one, set its label public-addresses"),
    }
}

/// Returns the addresses that the records are to have.
pub fn addresses(hosts: &[ZoneHost]) -> BTreeSet<IpAddr> {
    hosts.iter().filter(|host| host.listing.has_records()).flat_map(|host| &host.addresses).copied().collect()
}

/// The timers of the hosts.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    began: Option<Timestamp>,
    /// Whether each host is healthy, and since when that has not changed.
    streaks: BTreeMap<NodeId, (bool, Timestamp)>,
    /// Whether a doubtful host is within its grace.
    pub(crate) has_doubts: bool,
}

impl Roster {
    pub(crate) fn update(
        &mut self,
        before: &[ZoneHost],
        mut hosts: Vec<Host>,
        have_caches_expired: bool,
        now: Timestamp,
    ) -> Vec<ZoneHost> {
        let present = BTreeSet::from_iter(hosts.iter().map(|host| host.node));
        let removed =
            before.iter().filter(|it| !present.contains(&it.node) && it.listing != HostListing::Absent);
        hosts.extend(removed.map(|it| Host {
            node: it.node,
            name: it.name.clone(),
            health: Health::Unfit("it was removed"),
        }));
        self.streaks = BTreeMap::from_iter(hosts.iter().map(|host| {
            let same = self.streaks.get(&host.node).filter(|(was_good, _)| *was_good == host.is_good());
            (host.node, same.copied().unwrap_or((host.is_good(), now)))
        }));
        let streak = |host: &Host| now.since(self.streaks[&host.node].1);
        let is_in_grace = |host: &Host| matches!(host.health, Health::Doubtful(_)) && streak(host) < GRACE;
        let earlier = |host: &Host| before.iter().find(|it| it.node == host.node);
        let is_trusted = |host: &Host| {
            let has_left =
                earlier(host).is_some_and(|it| !it.listing.has_records() && !it.addresses.is_empty());
            host.is_good() && (!has_left || streak(host) >= PROBATION)
        };
        let has_doubts = hosts.iter().any(is_in_grace);
        let lacks_observations = now.since(*self.began.get_or_insert(now)) < GRACE && has_doubts;
        let (has_good, has_trusted) = (hosts.iter().any(Host::is_good), hosts.iter().any(is_trusted));
        let decide = |host: &Host| {
            let was = earlier(host).map_or(HostListing::Absent, |it| it.listing);
            let listing = match was {
                _ if is_trusted(host) || host.is_good() && !has_trusted => HostListing::Listed,
                HostListing::Listed | HostListing::Last if is_in_grace(host) || lacks_observations => was,
                HostListing::Listed | HostListing::Last if has_good => HostListing::Leaving,
                // A drain must not complete while another host may yet take over.
                HostListing::Listed if has_doubts => HostListing::Listed,
                HostListing::Listed | HostListing::Last => HostListing::Last,
                HostListing::Leaving if !have_caches_expired => HostListing::Leaving,
                HostListing::Leaving | HostListing::Absent => HostListing::Absent,
            };
            let known = earlier(host).map(|it| it.addresses.clone()).unwrap_or_default();
            let (addresses, reason) = match (&host.health, listing) {
                (Health::Good(addresses), HostListing::Listed) => (addresses.clone(), ""),
                (Health::Good(_), _) => (known, "it returns after a healthy minute"),
                (Health::Doubtful(_) | Health::Unfit(_), HostListing::Listed) => (known, ""),
                (Health::Doubtful(reason) | Health::Unfit(reason), _) => (known, *reason),
            };
            ZoneHost {
                node: host.node,
                name: host.name.clone(),
                listing,
                addresses,
                reason: reason.to_owned(),
            }
        };
        let mut after = Vec::from_iter(hosts.iter().map(decide));
        after.sort_by(|one, other| one.name.cmp(&other.name));
        self.has_doubts = has_doubts;
        after
    }
}

impl Host {
    fn is_good(&self) -> bool {
        matches!(self.health, Health::Good(_))
    }
}
