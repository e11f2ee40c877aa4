//! The request for an image, which the event loop passes from relay streams to `images`.

use model::{Digest, Name};
use registry::Credentials;

#[derive(Debug)]
pub(crate) struct WantedImage {
    pub(crate) digest: Digest,
    pub(crate) purpose: Purpose,
    /// `None` for an image that was pushed or loaded.
    pub(crate) registry: Option<InRegistry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Run,
    /// The node holds one of the cluster's copies, so it needs the compressed layers.
    Provide,
    /// Like `Provide`, with the layers of all platforms. Only other nodes are asked for them.
    ProvideAllPlatforms,
}

/// The name of an image in its registry, and the login for it.
#[derive(Debug)]
pub(crate) struct InRegistry {
    pub(crate) reference: String,
    pub(crate) login: Login,
}

#[derive(Debug)]
pub(crate) enum Login {
    Given(Option<Credentials>),
    /// The login of a namespace, which is requested from the server.
    OfNamespace(Name),
}
