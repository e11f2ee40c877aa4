//! The rules of `allowFrom`, which services and namespaces have.

use std::net::IpAddr;

use model::{AddressRange, AllowRule, Name, Source, SubnetError, probe::ProbePort};
use serde_json::json;

use crate::leaf::word::{NAME, PROBE_PORT};
use crate::leaf::{Invalid, Leaf, text};
use crate::shape::record::{Fields, Record, lens};
use crate::shape::{List, Shape, Via};

/// A rule with one of the three fields that name callers.
#[derive(Clone, Debug, Default)]
struct Written {
    service: Option<(Option<Name>, Name)>,
    namespace: Option<Name>,
    addresses: Option<AddressRange>,
    ports: Vec<ProbePort>,
}

pub(crate) fn rules() -> impl Shape<Value = Vec<AllowRule>> {
    let fields = Fields::<Written>::new()
        .optional("service", "The replicas of a service.", SERVICE, lens!(service))
        .optional("namespace", "The replicas of all services of a namespace.", NAME, lens!(namespace))
        .optional(
            "addresses",
            "All callers with these addresses, inside and outside of the cluster. Only such rules allow callers from outside, which use published ports.",
            ADDRESSES,
            lens!(addresses),
        )
        .field(
            "ports",
            "Ports of the service, by name or number. A number stands for TCP and UDP. By default all ports.",
            List { item: PROBE_PORT, min: 0, max: 64 },
            lens!(ports),
        );
    let record = Record::new("AllowRule", "Callers that may connect.", Written::default(), fields);
    let item = Via {
        shape: record.exactly_one_of(&["service", "namespace", "addresses"]),
        into: |written: Written| {
            let Written { service, namespace, addresses, ports } = written;
            let service = service.map(|(namespace, name)| Source::Service { namespace, name });
            let others = namespace.map(Source::Namespace).or(addresses.map(Source::Addresses));
            Some(AllowRule { from: service.or(others)?, ports })
        },
        from: |rule: &AllowRule, _| {
            let written = Written { ports: rule.ports.clone(), ..Written::default() };
            match rule.from.clone() {
                Source::Service { namespace, name } => {
                    Written { service: Some((namespace, name)), ..written }
                }
                Source::Namespace(name) => Written { namespace: Some(name), ..written },
                Source::Addresses(range) => Written { addresses: Some(range), ..written },
            }
        },
    };
    List { item, min: 0, max: 256 }
}

/// A service of the same namespace, or of another one.
const SERVICE: Leaf<(Option<Name>, Name)> = Leaf {
    expected: "a service such as `web`, or `shop/web` in the namespace `shop`",
    read: |scalar| {
        let text = text(scalar)?;
        let named = match text.split_once('/') {
            Some((namespace, name)) => Name::new(namespace).ok().map(Some).zip(Name::new(name).ok()),
            None => Name::new(text).ok().map(|name| (None, name)),
        };
        named.ok_or_else(|| {
            // The name in DNS has the other order.
            let labels: Vec<&str> = text.split('.').collect();
            match labels.as_slice() {
                [name, namespace] | [name, namespace, "wharf", "internal"] => {
                    Invalid::Fix(format!("write `{namespace}/{name}`"))
                }
                _ => Invalid::Value,
            }
        })
    },
    write: |(namespace, name)| match namespace {
        Some(namespace) => json!(format!("{namespace}/{name}")),
        None => json!(name.as_str()),
    },
    schema: || {
        let label = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?";
        json!({ "type": "string", "pattern": format!("^({label}/)?{label}$") })
    },
};

/// A range of addresses. A single address is a range, too.
pub(super) const ADDRESSES: Leaf<AddressRange> = Leaf {
    expected: "a range of addresses such as `10.0.0.0/8` or `2001:db8::/32`",
    read: |scalar| {
        let text = text(scalar)?;
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(AddressRange::of_one(address));
        }
        text.parse().map_err(|error| match error {
            SubnetError::HostBits { address, prefix, meant } => {
                let says = format!("is no range: {address}/{prefix} has bits set after its prefix");
                Invalid::Message(says, Some(format!("write `{meant}`, or `{address}` for one address")))
            }
            SubnetError::Malformed(_) => Invalid::Value,
        })
    },
    write: |range| json!(range.to_string()),
    schema: || json!({ "type": "string", "pattern": r"^[0-9a-fA-F.:]+(/[0-9]{1,3})?$" }),
};
