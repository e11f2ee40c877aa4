//! The checks of a client's address.

use std::net::IpAddr;

use model::{ListedRule, ListedSource, Protocol, ServiceKey};

/// Whether the `allowFrom` of a service lets a client use a port, or any port if there is none. Only rules with
/// addresses apply, because the proxy does not know to which service a client belongs.
pub(crate) fn service_allows(rules: Option<&[ListedRule]>, client: IpAddr, port: Option<u16>) -> bool {
    let allows = |rule: &ListedRule| match &rule.from {
        ListedSource::Addresses(range) => {
            range.contains(client) && port.is_none_or(|port| rule.opens((Protocol::Tcp, port)))
        }
        ListedSource::Service(_) | ListedSource::Namespace(_) => false,
    };
    rules.is_none_or(|rules| rules.iter().any(allows))
}

/// Whether the `allowFrom` of a service lets the replicas of another one use a port.
pub(crate) fn service_allows_caller(rules: Option<&[ListedRule]>, caller: &ServiceKey, port: u16) -> bool {
    let names = |rule: &ListedRule| match &rule.from {
        ListedSource::Service(service) => service == caller,
        ListedSource::Namespace(namespace) => *namespace == caller.namespace,
        ListedSource::Addresses(_) => false,
    };
    rules.is_none_or(|rules| rules.iter().any(|rule| names(rule) && rule.opens((Protocol::Tcp, port))))
}
