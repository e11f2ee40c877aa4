//! The identity in a node certificate: cluster, role and node.
//!
//! A certificate contains it as a URI, `wharf://<cluster>/<role>/<node>`, next to the DNS names that clients verify.
//! Parsing is strict: a certificate is rejected unless it has exactly the names of its identity and exactly the
//! extended key usage of its role.

use std::{fmt, str::FromStr};

use model::{ClusterId, HostRole, NodeId};
use rustls::pki_types::ServerName;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    pub cluster: ClusterId,
    pub role: HostRole,
    pub node: NodeId,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not the identity of a wharf host: expected wharf://CLUSTER/server/NODE or \
     wharf://CLUSTER/agent/NODE"
)]
pub struct IdentityTextError(pub String);

/// The suffix of all DNS names in certificates. The top-level domain `internal` is reserved for private use.
const DOMAIN: &str = "wharf.internal";

impl Identity {
    /// The DNS name of this host only. Raft members verify it, so that no other server can answer for a peer.
    pub fn dns_name(&self) -> String {
        format!("{}.{}.{}.{DOMAIN}", self.node, self.role, self.cluster)
    }

    /// All DNS names of the certificate.
    pub(crate) fn dns_names(&self) -> Vec<String> {
        match self.role {
            HostRole::Server => vec![any_server(self.cluster), self.dns_name()],
            HostRole::Agent => vec![self.dns_name()],
        }
    }

    /// The name to verify when only this host may answer.
    pub fn server_name(&self) -> ServerName<'static> {
        name(self.dns_name())
    }
}

/// The name to verify when any server of the cluster may answer.
pub fn any_server_name(cluster: ClusterId) -> ServerName<'static> {
    name(any_server(cluster))
}

/// Whether a TLS server name belongs to a wharf host, of any cluster.
pub fn is_wharf_name(dns: &str) -> bool {
    dns.strip_suffix(DOMAIN).is_some_and(|host| host.ends_with('.'))
}

fn any_server(cluster: ClusterId) -> String {
    format!("server.{cluster}.{DOMAIN}")
}

fn name(dns: String) -> ServerName<'static> {
    // Ids consist of letters and digits, so the result is always a valid DNS name.
    ServerName::try_from(dns).unwrap_or_else(|error| unreachable!("an id that is no DNS label: {error}"))
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wharf://{}/{}/{}", self.cluster, self.role, self.node)
    }
}

impl FromStr for Identity {
    type Err = IdentityTextError;

    fn from_str(text: &str) -> Result<Identity, IdentityTextError> {
        parse(text).ok_or_else(|| IdentityTextError(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<Identity> {
    let mut parts = text.strip_prefix("wharf://")?.split('/');
    let identity = Identity {
        cluster: parts.next()?.parse().ok()?,
        role: parts.next()?.parse().ok()?,
        node: parts.next()?.parse().ok()?,
    };
    parts.next().is_none().then_some(identity)
}

/// The URI in the certificate of a cluster's CA.
pub(crate) fn authority_uri(cluster: ClusterId) -> String {
    format!("wharf://{cluster}")
}

pub(crate) fn parse_authority_uri(text: &str) -> Option<ClusterId> {
    text.strip_prefix("wharf://")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn identity_survives_encoding(cluster: u64, node: u64, server: bool) {
            let role = if server { HostRole::Server } else { HostRole::Agent };
            let identity = Identity { cluster: ClusterId(cluster), role, node: NodeId(node) };
            prop_assert_eq!(identity.to_string().parse(), Ok(identity));
            let name = identity.server_name();
            prop_assert_eq!(name.to_str(), identity.dns_name());
            any_server_name(identity.cluster);
        }
    }

    #[test]
    fn rejects_malformed_identities() {
        let good = "wharf://0000000000001/agent/0000000000002";
        assert_eq!(good.parse::<Identity>().unwrap().to_string(), good);
        for bad in [
            "",
            "wharf://0000000000001/agent",
            "wharf://0000000000001/agent/0000000000002/",
            "wharf://0000000000001/agent/0000000000002/x",
            "wharf://0000000000001/admin/0000000000002",
            "wharf://0000000000001//0000000000002",
            "wharf://0000000000001/Agent/0000000000002",
            "WHARF://0000000000001/agent/0000000000002",
            "wharf://1/agent/2",
            " wharf://0000000000001/agent/0000000000002",
        ] {
            assert!(bad.parse::<Identity>().is_err(), "{bad}");
        }
    }
}
