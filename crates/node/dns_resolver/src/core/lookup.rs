//! The meaning of a name: which service, slot, port or address it refers to, and whether this resolver answers it.

use std::{collections::BTreeSet, net::Ipv4Addr};

use model::{Name, Protocol, ipv4_address};

use super::zone::{Owner, Service, ServicePort, Zone};

/// The object to which a name refers.
#[derive(Clone, Debug, PartialEq)]
pub enum Subject<'z> {
    /// The domain of the cluster itself.
    Domain,
    /// A service, or one of its slots.
    Service(Service<'z>, Option<u32>),
    /// Addresses of several services or of certain replicas, each with whether it has an IPv6 form.
    Addresses(BTreeSet<(Ipv4Addr, bool)>),
    /// A named port of a service, or of one of its slots.
    Port(Service<'z>, Option<u32>, &'z ServicePort),
    /// An address of the zone, as a name in `in-addr.arpa` or `ip6.arpa`, and the alias under which the caller knows it.
    Address(&'z Owner, Option<&'z str>),
    /// An empty non-terminal: a name that has subdomains but no records, such as a namespace.
    Empty,
    /// A name that this resolver is responsible for, and that does not exist.
    Missing,
    /// A name outside the cluster, which is forwarded to the host's resolvers.
    Foreign,
}

/// Finds the subject of a name. `labels` are in lower case.
///
/// Names of services are recognized in the domain of the cluster and as short names, because musl, Go and Java do not
/// always apply search domains. A short name belongs to the cluster only if the service exists.
pub fn find<'z>(zone: &'z Zone, caller: Ipv4Addr, labels: &[&str]) -> Subject<'z> {
    let namespace = zone.namespace_of(caller);
    if let Some(address) = reverse_address(labels) {
        let subject = |owner| Subject::Address(owner, zone.reverse_alias(namespace, owner));
        return zone.owner(address).map_or(Subject::Foreign, subject);
    }
    let (relative, is_in_domain) = match labels {
        [relative @ .., "wharf", "internal"] => (relative, true),
        _ => (labels, false),
    };
    let (port, host) = split_port(relative);
    let mut named = find_services(zone, namespace, host, is_in_domain);
    if named.is_empty() && find_host(zone, namespace, host).is_none() {
        let short = host.strip_suffix(&[namespace]).filter(|_| is_in_domain).unwrap_or(host);
        named = zone.on_networks_of(caller, &short.join("."));
    }
    match (named.as_slice(), &port) {
        ([], _) => {}
        (services, PortPrefix::None) => return by_name(zone, caller, services),
        ([first, ..], _) => return at_port(*first, None, port),
    }
    if let Some((service, slot)) = find_host(zone, namespace, host) {
        let exists = slot.is_none_or(|slot| service.records.has_slot(slot));
        return if exists { at_port(service, slot, port) } else { Subject::Missing };
    }
    if let ["tasks", name @ ..] = relative {
        let services = find_services(zone, namespace, name, is_in_domain);
        if !services.is_empty() {
            return addresses(
                services.iter().flat_map(|service| ready(service).map(move |one| (service, one))),
            );
        }
    }
    match relative {
        [] if is_in_domain => Subject::Domain,
        [name] if is_in_domain && zone.has_namespace(name) => Subject::Empty,
        _ if is_in_domain => Subject::Missing,
        _ => Subject::Foreign,
    }
}

/// Finds the service with this name, or else those of the caller's namespace with this alias.
fn find_services<'z>(zone: &'z Zone, namespace: &str, host: &[&str], is_in_domain: bool) -> Vec<Service<'z>> {
    if let Some((service, None)) = find_host(zone, namespace, host) {
        return vec![service];
    }
    // Within the domain, the last label of several is a namespace.
    let whole = Some(host).filter(|host| !is_in_domain || host.len() == 1);
    let found = [whole, host.strip_suffix(&[namespace])].into_iter().flatten();
    let mut found = found.map(|alias| zone.with_alias(namespace, &alias.join(".")));
    found.find(|services| !services.is_empty()).unwrap_or_default()
}

/// Returns the meaning of a name that these services have.
fn by_name<'z>(zone: &Zone, caller: Ipv4Addr, services: &[Service<'z>]) -> Subject<'z> {
    if let Some(own) = services.iter().find(|service| is_alone(zone, caller, service)) {
        return addresses([(own, caller)].into_iter());
    }
    if let [service] = services {
        return Subject::Service(*service, None);
    }
    // Many clients try only the first address, so services that would refuse them are left out.
    let any_serves = services.iter().any(|service| !service.records.slots.is_empty());
    let serving = services.iter().filter(|service| !any_serves || !service.records.slots.is_empty());
    addresses(serving.flat_map(|service| {
        let virtual_address = service.records.virtual_address;
        let replicas = ready(service).filter(move |_| virtual_address.is_none());
        virtual_address.into_iter().chain(replicas).map(move |address| (service, address))
    }))
}

/// Whether the caller is a replica of the service and no other slot has a ready one. The name then
/// leads to the caller, as under Docker: programs listen on it, and health checks call it.
fn is_alone(zone: &Zone, address: Ipv4Addr, service: &Service<'_>) -> bool {
    zone.caller(address).is_some_and(|caller| {
        let is_own = (&caller.service.namespace, &caller.service.name) == (service.namespace, service.name);
        let mut slots = service.records.slots.keys();
        is_own
            && !service.records.needs_primary
            && caller.slot.is_some_and(|own| slots.all(|slot| *slot == own))
    })
}

fn ready<'z>(service: &Service<'z>) -> impl Iterator<Item = Ipv4Addr> + use<'z> {
    service.records.slots.values().flatten().copied()
}

fn addresses<'a, 'z: 'a>(found: impl Iterator<Item = (&'a Service<'z>, Ipv4Addr)>) -> Subject<'z> {
    Subject::Addresses(found.map(|(service, one)| (one, service.records.with_ipv6.contains(&one))).collect())
}

/// Finds `SERVICE`, `SLOT.SERVICE` or `SERVICE-SLOT`, each with an optional `.NAMESPACE`.
fn find_host<'z>(zone: &'z Zone, namespace: &str, host: &[&str]) -> Option<(Service<'z>, Option<u32>)> {
    let in_slot = |slot: &str, service: Option<Service<'z>>| Some((service?, Some(slot_number(slot)?)));
    match host {
        [label] => find_label(zone, namespace, label),
        [first, second] => {
            in_slot(first, zone.service(namespace, second)).or_else(|| find_label(zone, second, first))
        }
        [slot, service, namespace] => in_slot(slot, zone.service(namespace, service)),
        _ => None,
    }
}

/// Finds the service with this name, or else the slot whose replica has this host name.
fn find_label<'z>(zone: &'z Zone, namespace: &str, label: &str) -> Option<(Service<'z>, Option<u32>)> {
    if let Some(service) = zone.service(namespace, label) {
        return Some((service, None));
    }
    let (name, slot) = label.rsplit_once('-')?;
    let slot = slot_number(slot)?;
    // A host name of the maximum length can contain only the beginning of the service's name.
    let is_meant = |service: &Service<'_>| service.name.as_str() == name || label.len() == Name::MAX_LEN;
    let mut services = zone.services_starting_with(namespace, name).take_while(is_meant);
    Some((services.find(|service| service.records.has_slot(slot))?, Some(slot)))
}

/// The prefix of a name of SRV records (RFC 2782).
enum PortPrefix<'a> {
    None,
    /// `_tcp`, which has no records itself.
    Protocol(Protocol),
    /// `_http._tcp`.
    Port(&'a str, Protocol),
}

fn split_port<'a, 'b>(labels: &'b [&'a str]) -> (PortPrefix<'a>, &'b [&'a str]) {
    let protocol = |label: &str| match label {
        "_tcp" => Some(Protocol::Tcp),
        "_udp" => Some(Protocol::Udp),
        _ => None,
    };
    if let [port, second, host @ ..] = labels
        && let (Some(port), Some(protocol)) = (port.strip_prefix('_'), protocol(second))
    {
        return (PortPrefix::Port(port, protocol), host);
    }
    if let [first, host @ ..] = labels
        && let Some(protocol) = protocol(first)
    {
        return (PortPrefix::Protocol(protocol), host);
    }
    (PortPrefix::None, labels)
}

fn at_port<'z>(service: Service<'z>, slot: Option<u32>, prefix: PortPrefix<'_>) -> Subject<'z> {
    let mut ports = service.records.ports.iter();
    match prefix {
        PortPrefix::None => Subject::Service(service, slot),
        PortPrefix::Protocol(protocol) => {
            if ports.any(|port| port.protocol == protocol) {
                Subject::Empty
            } else {
                Subject::Missing
            }
        }
        PortPrefix::Port(name, protocol) => ports
            .find(|port| port.name.as_str() == name && port.protocol == protocol)
            .map_or(Subject::Missing, |port| Subject::Port(service, slot, port)),
    }
}

/// Parses a slot number in its canonical form: without signs and leading zeros.
fn slot_number(label: &str) -> Option<u32> {
    label.parse().ok().filter(|slot: &u32| slot.to_string() == label)
}

/// Reads `4.3.2.1.in-addr.arpa` as 1.2.3.4, and the name of a replica's IPv6 address as the IPv4 address in it.
fn reverse_address(labels: &[&str]) -> Option<Ipv4Addr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => format!("{a}.{b}.{c}.{d}").parse().ok(),
        // One digit for each label (RFC 3596).
        [digits @ .., "ip6", "arpa"] if digits.len() == 32 && digits.iter().all(|digit| digit.len() == 1) => {
            let digits: String = digits.iter().rev().copied().collect();
            ipv4_address(u128::from_str_radix(&digits, 16).ok()?.into())
        }
        _ => None,
    }
}
