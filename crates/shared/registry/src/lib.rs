//! A client of container registries for pulling images (OCI distribution specification 1.1).
//!
//! An image is a tree of documents and blobs under one digest. [`Client::look_up`] returns the digest of a name,
//! [`Client::resolve`] fetches a document, and [`Client::blob`] streams the blobs that documents refer to. The caller
//! interprets documents and compares the digests of blobs; this crate knows neither the image format nor the place of
//! storage.
//!
//! - The mirrors of a registry are asked first, in order and without credentials, and the registry itself last. After a
//!   failure, the next mirror is tried immediately, and the registry again after a pause.
//! - Credentials are only sent to the registry, and to the token server that it names. A registry to which it
//!   redirects is used anonymously.
//! - Every response is limited in size and time.
//!
//! [`Http`] offers the same connections for other protocols.
//!
//! Start at [`Client`], then read `access.rs` for one request, and `blob.rs` for resumed downloads.

mod access;
mod address_filter;
mod attempts;
mod authorities;
mod blob;
mod body;
mod challenge;
mod config;
mod connect;
mod credentials;
mod document;
mod endpoint;
mod error;
mod helper;
mod http;
mod origin;
mod proxies;
mod reason;
mod retry;
mod tokens;
mod transport;

use std::{sync::Arc, time::Duration};

use image_name::{Digest, Reference};

pub use address_filter::AddressFilter;
pub use blob::Blob;
pub use config::{Config, ConfigError};
pub use connect::ConnectError;
pub use credentials::Credentials;
pub use document::Document;
pub use error::{Error, Problem};
pub use helper::{Helper, HelperError};
pub use http::Http;
pub use origin::parse as parse_url;
pub use proxies::{Proxies, ProxyError};
pub use reason::Reason;
pub use retry::{Timeouts, parse_retry_after};

/// Pulls from any registry. Cheap to clone; clones share connections and logins.
#[derive(Clone, Debug)]
pub struct Client(Arc<access::Access>);

impl Client {
    pub fn new(config: Config) -> Result<Client, ConfigError> {
        access::Access::new(&config).map(|access| Client(Arc::new(access)))
    }

    /// Returns the digest that a reference currently refers to, or the last problem if `limit` passes first.
    ///
    /// Asks with `HEAD`, which Docker Hub does not count as a pull.
    pub async fn look_up(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
        limit: Duration,
    ) -> Result<Digest, Error> {
        document::look_up(&self.0, reference, credentials, limit).await
    }

    /// Tries a login at a registry such as `ghcr.io`, as `docker login` does. A rejection is [`Problem::Denied`].
    pub async fn try_login(&self, registry: &str, credentials: &Credentials) -> Result<(), Problem> {
        self.0.try_login(registry, credentials).await
    }

    /// Returns the manifest or index that a reference currently refers to.
    pub async fn resolve(
        &self,
        reference: &Reference,
        credentials: Option<&Credentials>,
    ) -> Result<Document, Error> {
        document::resolve(&self.0, reference, credentials).await
    }

    /// Starts the download of a blob of exactly `size` bytes.
    ///
    /// `repository` is in the normal form of [`image_name::TaggedName::repository`].
    pub async fn blob(
        &self,
        repository: &str,
        digest: &Digest,
        size: u64,
        credentials: Option<&Credentials>,
    ) -> Result<Blob, Error> {
        Blob::open(self.0.clone(), repository, digest, size, credentials.cloned()).await
    }
}
