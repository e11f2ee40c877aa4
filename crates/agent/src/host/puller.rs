//! The registry client of this node, and the limits of its use. `images/pull.rs` pulls images with it.

use std::{collections::BTreeSet, io, sync::OnceLock, time::Duration};

use error_chain::chain;
use image::PullError;
use model::Digest;
use reference::Reference;
use registry::{Client, Credentials};
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    config::Registries,
    core::ActionError,
    fault::{causes, classify},
};

/// Limit of concurrent pulls. Each pull fetches several layers.
const MAX_CONCURRENT_PULLS: usize = 3;
/// Timeout for resolving a name, while a user waits.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Shared by all tasks that pull images.
#[derive(Debug)]
pub(crate) struct Puller {
    registries: Registries,
    /// Created for the first pull, because it reads the system's certificates.
    client: OnceLock<Client>,
    pub(crate) permits: Semaphore,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PullFailure {
    #[error("{reference:?} is not a valid image name")]
    Name { reference: String, source: reference::ReferenceError },
    #[error("this node does not pull from {domain}: see the option --registries of its agent")]
    NotAllowed { domain: String },
    #[error("the registry settings of this node are invalid")]
    Settings(#[from] registry::ConfigError),
    #[error("the registry {domain} did not answer within {} seconds", RESOLVE_TIMEOUT.as_secs())]
    Silent { domain: String },
    #[error(transparent)]
    Registry(#[from] registry::Error),
    #[error(transparent)]
    Store(#[from] PullError),
    #[error("the pull panicked; see the log of the agent")]
    Panicked(#[from] tokio::task::JoinError),
}

impl PullFailure {
    pub(crate) fn action_error(&self) -> ActionError {
        let is_temporary = causes(self).any(|cause| {
            let inside = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            let carried = inside.and_then(|inside| inside.downcast_ref::<registry::Error>());
            carried.or_else(|| cause.downcast_ref()).is_some_and(registry::Error::is_temporary)
        });
        if is_temporary { ActionError::of_node(chain(self)) } else { classify(self) }
    }
}

impl Puller {
    pub(crate) fn new(registries: Registries) -> Puller {
        Puller { registries, client: OnceLock::new(), permits: Semaphore::new(MAX_CONCURRENT_PULLS) }
    }

    pub(crate) fn client(&self) -> Result<&Client, PullFailure> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = Client::new(self.registries.client.clone())?;
        Ok(self.client.get_or_init(|| client))
    }

    pub(crate) fn parse(&self, reference: &str) -> Result<Reference, PullFailure> {
        let bad = |source| PullFailure::Name { reference: reference.to_owned(), source };
        let parsed: Reference = reference.parse().map_err(bad)?;
        let domain = parsed.registry().unwrap_or_default().to_owned();
        match &self.registries.allowed {
            Some(allowed) if !allowed.contains(&domain) => Err(PullFailure::NotAllowed { domain }),
            _ => Ok(parsed),
        }
    }

    /// Returns the current digest of a name in its registry, or `None` if this node pulls from no registry.
    pub(crate) async fn resolve(
        &self,
        reference: &str,
        credentials: Option<&Credentials>,
    ) -> Result<Option<Digest>, PullFailure> {
        if self.registries.allowed.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(None);
        }
        let parsed = self.parse(reference)?;
        let answer = timeout(RESOLVE_TIMEOUT, self.client()?.resolve(&parsed, credentials)).await;
        let unreachable =
            |_| PullFailure::Silent { domain: parsed.registry().unwrap_or_default().to_owned() };
        Ok(Some(answer.map_err(unreachable)??.digest))
    }
}
