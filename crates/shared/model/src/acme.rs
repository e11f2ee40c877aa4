//! The settings for orders beyond the address of the CA: its account binding, its private domains, and DNS challenges.

use crate::{HostName, SecretText, is_in_domain};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AcmeOptions {
    pub binding: Option<AccountBinding>,
    /// The domains whose certificates come from a company's ACME server, also if they are private.
    pub domains: Vec<HostName>,
    /// The directory of that server. `None`: the one for all other names.
    pub domains_directory: Option<String>,
    /// The hosts that match one of these share its certificate.
    pub wildcards: Vec<HostName>,
    /// The zones in which the leader may write the records of challenges.
    pub zones: Vec<DnsZone>,
}

/// The credentials that tie a new ACME account to a customer of the CA (RFC 8555, section 7.3.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountBinding {
    pub id: String,
    /// In base64.
    pub key: SecretText,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsZone {
    /// In lower case, and without a final dot. Unlike a host name, it may contain `_`.
    pub name: String,
    pub provider: DnsProvider,
    /// The API token, or the TSIG key in base64.
    pub secret: SecretText,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsProvider {
    /// The URL of its API.
    Cloudflare(String),
    Rfc2136(UpdateServer),
}

/// A name server that accepts signed updates (RFC 2136 and 8945).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateServer {
    /// A name or an address, with an optional port.
    pub address: String,
    pub key_name: String,
    /// For example `hmac-sha256`.
    pub algorithm: String,
}

impl AcmeOptions {
    /// Returns the innermost zone that contains a name.
    pub fn zone_of(&self, name: &str) -> Option<&DnsZone> {
        self.zones.iter().filter(|zone| is_in_domain(name, &zone.name)).max_by_key(|zone| zone.name.len())
    }

    /// Returns the options as users may read them.
    pub fn without_secrets(mut self) -> AcmeOptions {
        self.binding.iter_mut().for_each(|binding| binding.key.0.clear());
        self.zones.iter_mut().for_each(|zone| zone.secret.0.clear());
        self
    }

    /// Reverts [`AcmeOptions::without_secrets`] for the unchanged entries. A secret never goes to another server.
    pub fn restore_secrets(&mut self, stored: &AcmeOptions) {
        let shown = stored.clone().without_secrets();
        if self.binding == shown.binding {
            self.binding.clone_from(&stored.binding);
        }
        for zone in &mut self.zones {
            if let Some(index) = shown.zones.iter().position(|shown| shown == zone) {
                zone.clone_from(&stored.zones[index]);
            }
        }
    }
}
