//! The addresses of a host name, as an explanation of a failed validation and as a sign of its repair.
//!
//! They never prevent an order: behind NAT, a load balancer or split DNS, the CA sees other addresses than the servers.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use model::{HostName, Listeners};
use tokio::{net::lookup_host, time::timeout};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SHOWN: usize = 4;

pub(super) type Addresses = BTreeSet<IpAddr>;

/// Asks the resolver of this host. The result is empty after any error.
pub(super) async fn resolve(host: &HostName) -> Addresses {
    // RFC 6761, section 6.4: such names do not exist, and resolvers need not be asked.
    if host.is_within("invalid") {
        return Addresses::new();
    }
    // The final dot excludes search domains.
    match timeout(LOOKUP_TIMEOUT, lookup_host((format!("{host}."), 0))).await {
        Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
        Ok(Err(_)) | Err(_) => Addresses::new(),
    }
}

/// Returns the likely cause of a failed validation, and the remedy. `kind` is the type of the CA's problem, and
/// `nodes` are the addresses of the proxies.
pub(super) fn diagnose(
    host: &HostName,
    kind: &str,
    found: &Addresses,
    nodes: &Addresses,
    listeners: &Listeners,
) -> String {
    if kind == "caa" {
        return format!("a CAA record of {host} or of a domain above it forbids this CA; add the CA to it");
    }
    let ports = match (listeners.http_port, listeners.https_port) {
        (80, 443) => "the ports 80 and 443".to_owned(),
        (http, https) => format!("the ports 80 and 443 (to the proxy's {http} and {https})"),
    };
    // The cluster knows only the IPv4 addresses of its nodes.
    let (v4, v6): (Addresses, Addresses) = found.iter().copied().partition(IpAddr::is_ipv4);
    let advice = if found.is_empty() {
        format!("create a DNS record for the public address of a node ({})", list(nodes))
    } else if kind == "dns" {
        "the CA gets no such answer: check the public name servers, DNSSEC, and that the address is public"
            .to_owned()
    } else if !v4.is_subset(nodes) {
        format!("the nodes have {}: correct the DNS record, or forward {ports} to a node", list(nodes))
    } else if v6.is_empty() {
        format!("that is this cluster, so check that connections from the internet reach {ports}")
    } else {
        format!("check that the IPv6 address is that of a node, and that the internet reaches {ports}")
    };
    let preference = if v4.is_empty() || v6.is_empty() { "" } else { "; the CA tries IPv6 first" };
    format!("{}{advice}{preference}", finding(host, found))
}

/// Whether `reason` is a result of [`diagnose`], and the name now has other addresses than it states.
pub(super) fn have_changed(reason: &str, host: &HostName, found: &Addresses) -> bool {
    !found.is_empty() && reason.starts_with(&format!("{host} ")) && !reason.starts_with(&finding(host, found))
}

fn finding(host: &HostName, found: &Addresses) -> String {
    match found.is_empty() {
        true => format!("{host} does not resolve; "),
        false => format!("{host} resolves to {}; ", list(found)),
    }
}

fn list(addresses: &Addresses) -> String {
    model::listing::first_few(addresses, MAX_SHOWN)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(text: &str) -> Addresses {
        text.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn explains_each_kind_of_answer_and_notices_its_change() {
        let (host, nodes) = ("a.invalid".parse().unwrap(), addresses("192.0.2.1 192.0.2.2"));
        for (found, expected) in [
            (
                "",
                "does not resolve; create a DNS record for the public address of a node (192.0.2.1, 192.0.2.2)",
            ),
            ("192.0.2.1 203.0.113.9", "203.0.113.9; the nodes have 192.0.2.1, 192.0.2.2: correct"),
            ("192.0.2.1", "resolves to 192.0.2.1; that is this cluster"),
            ("192.0.2.1 2001:db8::1", "check that the IPv6 address"),
            ("2001:db8::1", "check that the IPv6 address"),
            ("203.0.113.9 2001:db8::1", "to a node; the CA tries IPv6 first"),
        ] {
            let reason = diagnose(&host, "connection", &addresses(found), &nodes, &Listeners::default());
            assert!(reason.contains(expected), "{reason}");
            assert!(!have_changed(&reason, &host, &addresses(found)));
            assert!(!have_changed(&reason, &host, &Addresses::new()));
            assert!(have_changed(&reason, &host, &addresses("192.0.2.2")));
        }
        assert!(!have_changed("the CA answered: no", &host, &nodes));
        for (kind, expected) in [("caa", "a CAA record"), ("dns", "DNSSEC")] {
            let reason = diagnose(&host, kind, &nodes, &nodes, &Listeners::default());
            assert!(reason.contains(expected) && !reason.contains("ports"), "{reason}");
        }
    }
}
