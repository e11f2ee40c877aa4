//! The configuration of a [`Client`](crate::Client).

use std::collections::{BTreeMap, BTreeSet};

use crate::{AddressFilter, Proxies, Timeouts};

#[derive(Clone, Debug, Default)]
pub struct Config {
    /// URLs of mirrors by the registry's domain, such as `docker.io`: `https://HOST[:PORT][/PREFIX]`, tried in order.
    pub mirrors: BTreeMap<String, Vec<String>>,
    /// Domains of registries, with their ports, that are reached without TLS.
    pub plain_http: BTreeSet<String>,
    /// Certificates in PEM of authorities to trust beside those of the system.
    pub extra_authorities: Vec<u8>,
    pub proxies: Proxies,
    /// `None` allows all addresses.
    pub address_filter: Option<AddressFilter>,
    pub timeouts: Timeouts,
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{0:?} is not the URL of a mirror; write https://HOST[:PORT][/PREFIX]")]
    Mirror(String),
    #[error("the URL of a mirror must not contain a user; mirrors are asked without login")]
    MirrorWithUser,
    #[error("the extra authorities for registries are not certificates in PEM")]
    Authorities(#[source] Option<Box<dyn std::error::Error + Send + Sync>>),
    #[error("TLS cannot be set up")]
    Tls(#[source] rustls::Error),
}
