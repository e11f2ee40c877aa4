//! Conversions of network policies and of the namespaces that declare them.

use std::collections::BTreeSet;

use model::{
    AddressRange, AllowRule, ListedRule, ListedSource, Namespace, Protocol, Source, Timestamp, Version,
    port_runs,
};

use crate::{
    domains_from_wire, domains_to_wire,
    error::{DecodeError, Problem, Within},
    field, table,
    v1::{self, allow_rule as rule, directory as listed},
};

fn range(text: String) -> Result<AddressRange, DecodeError> {
    text.parse().map_err(|_| Problem::Range(text)).within("addresses")
}

table::conversions! {
    AllowRule as v1::AllowRule {
        from: oneof,
        ports: list,
    }
}

table::oneofs! {
    Source as rule::From {
        Service { namespace: optional(parsed), name: parsed } => Service(rule::AllowedService) in "service",
        Namespace(name: parsed) => Namespace in "namespace",
        Addresses(all: with(|all| all.to_string(), |text| range(text)?)) => Addresses,
    }
    ListedSource as listed::rule::From {
        Service(key: message) => Service in "service",
        Namespace(name: parsed) => Namespace in "namespace",
        Addresses(all: with(|all| all.to_string(), |text| range(text)?)) => Addresses,
    }
}

table::conversions! {
    ListedRule as listed::Rule {
        from: oneof,
        ports: with(|ports| ports.as_ref().map(open_ports), |wire| open_ports_from_wire(wire)?),
    }
}

pub fn allow_from_to_wire(rules: Option<&[AllowRule]>) -> Option<v1::AllowFrom> {
    rules.map(|rules| v1::AllowFrom { rules: rules.iter().map(Into::into).collect() })
}

pub fn allow_from_from_wire(wire: Option<v1::AllowFrom>) -> Result<Option<Vec<AllowRule>>, DecodeError> {
    wire.map(|wire| field::list(wire.rules, "rules").within("allow_from")).transpose()
}

/// Converts the rules of a service. Stored directories have those with an IPv6 address in a list of their own.
pub(crate) fn policy_to_wire(rules: &[ListedRule]) -> listed::Policy {
    let mut policy = listed::Policy::default();
    for rule in rules {
        if let ListedSource::Addresses(range @ AddressRange::V6(_)) = &rule.from {
            let ports = rule.ports.as_ref().map(open_ports);
            policy.ipv6_rules.push(listed::Ipv6Rule { addresses: range.to_string(), ports });
        } else {
            policy.rules.push(rule.into());
        }
    }
    policy
}

pub(crate) fn policy_from_wire(wire: listed::Policy) -> Result<Vec<ListedRule>, DecodeError> {
    let mut rules: Vec<ListedRule> = field::list(wire.rules, "policy.rules")?;
    let ipv6_rules: Vec<ListedRule> = field::list(wire.ipv6_rules, "policy.ipv6_rules")?;
    rules.extend(ipv6_rules);
    Ok(rules)
}

fn open_ports(ports: &BTreeSet<(Protocol, u16)>) -> listed::OpenPorts {
    /// Rules of earlier versions have at most this many ports.
    const MAX_SINGLE_PORTS: usize = 64;
    let mut open = listed::OpenPorts::default();
    for (protocol, run) in port_runs(ports) {
        if run.len() > MAX_SINGLE_PORTS {
            let (first, last) = (u32::from(*run.start()), u32::from(*run.end()));
            open.ranges.push(listed::OpenRange {
                protocol: v1::Protocol::from(protocol).into(),
                first,
                last,
            });
        } else {
            open.ports.extend(run.map(|port| v1::OpenPort::from(&(protocol, port))));
        }
    }
    open
}

fn open_ports_from_wire(
    wire: Option<listed::OpenPorts>,
) -> Result<Option<BTreeSet<(Protocol, u16)>>, DecodeError> {
    let ports = |open: listed::OpenPorts| -> Result<_, DecodeError> {
        let mut ports = open.ports.into_iter().map(TryFrom::try_from).collect::<Result<BTreeSet<_>, _>>()?;
        for range in open.ranges {
            let protocol: Protocol = field::value::<v1::Protocol, _>(range.protocol, "protocol")?;
            let numbers = field::port(range.first, "first")?..=field::port(range.last, "last")?;
            ports.extend(numbers.map(|port| (protocol, port)));
        }
        Ok(ports)
    };
    wire.map(ports).transpose().within("ports")
}

impl TryFrom<listed::Ipv6Rule> for ListedRule {
    type Error = DecodeError;
    fn try_from(wire: listed::Ipv6Rule) -> Result<Self, DecodeError> {
        let from = ListedSource::Addresses(range(wire.addresses)?);
        Ok(ListedRule { from, ports: open_ports_from_wire(wire.ports)? })
    }
}

table::conversions! {
    Namespace as v1::Namespace {
        name: parsed,
        labels: same,
        annotations: same,
        allow_from: with(|rules| allow_from_to_wire(rules.as_deref()), |wire| allow_from_from_wire(wire)?),
        domains: with(|domains| domains_to_wire(domains.as_deref()), |wire| domains_from_wire(wire)?),
        allowance: named("", unless_default),
        version: newtype(Version),
        created_at as created_at_unix_ms: newtype(Timestamp),
        changed_at as changed_at_unix_ms: newtype(Timestamp),
    }
}
