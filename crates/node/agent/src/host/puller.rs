//! The registry client of this node, and the limits of its use. `images/pull.rs` pulls images with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::OnceLock,
    time::{Duration, Instant},
};

use agent_core::ActionError;
use error_chain::chain;
use image::{LoadError, PullError};
use image_name::Reference;
use model::Digest;
use registry::{Client, Credentials, Helper, HelperError, Problem};
use tokio::{
    sync::{Mutex, Semaphore},
    time::timeout,
};

use crate::{
    config::Registries,
    fault::{causes, classify, is_full_disk},
};

/// Limit of concurrent pulls. Each pull fetches several layers.
const MAX_CONCURRENT_PULLS: usize = 3;
/// Timeout for resolving a name or trying a login, while a user waits.
pub(crate) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
const HELPER_TIMEOUT: Duration = Duration::from_secs(15);

/// Shared by all tasks that pull images.
#[derive(Debug)]
pub(crate) struct Puller {
    registries: Registries,
    /// Created for the first pull, because it reads the system's certificates.
    client: OnceLock<Client>,
    pub(crate) permits: Semaphore,
    /// The last answer of the credential helper of each registry, with its time. Locked while the helper runs.
    helper_answers: BTreeMap<String, Mutex<Option<(Instant, Credentials)>>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PullFailure {
    #[error("{reference:?} is not a valid image name")]
    Name { reference: String, source: image_name::ReferenceError },
    #[error("this node does not pull from {domain}: see the option --registries of its agent")]
    NotAllowed { domain: String },
    #[error("the registry settings of this node are invalid")]
    Settings(#[from] registry::ConfigError),
    #[error("the registry {domain} did not answer within {} seconds", RESOLVE_TIMEOUT.as_secs())]
    Silent { domain: String },
    #[error("the registry {domain} rejects the login{reason}")]
    Rejected { domain: String, reason: registry::Reason },
    #[error(transparent)]
    Login(Problem),
    #[error(transparent)]
    Helper(#[from] HelperError),
    #[error(transparent)]
    Registry(#[from] registry::Error),
    #[error(transparent)]
    Store(#[from] PullError),
    #[error("the pull panicked; see the log of the agent")]
    Panicked(#[from] supervision::Panicked),
}

impl PullFailure {
    pub(crate) fn action_error(&self) -> ActionError {
        // Helpers depend on services of their cloud, which have outages.
        let is_temporary = matches!(self, PullFailure::Helper(_))
            || self.of_registry().is_some_and(registry::Error::is_temporary);
        if is_temporary { ActionError::of_node(chain(self)) } else { classify(self) }
    }

    pub(crate) fn is_full_disk(&self) -> bool {
        causes(self).filter_map(|cause| cause.downcast_ref()).any(is_full_disk)
    }

    /// Returns the registry's error among the causes. Transparent errors are not part of the chain of sources.
    fn of_registry(&self) -> Option<&registry::Error> {
        fn inside(error: &io::Error) -> Option<&registry::Error> {
            error.get_ref()?.downcast_ref()
        }
        match self {
            PullFailure::Registry(error) => Some(error),
            PullFailure::Store(PullError::Documents(LoadError::Fetch(error))) => inside(error),
            other => causes(other)
                .find_map(|cause| cause.downcast_ref().and_then(inside).or_else(|| cause.downcast_ref())),
        }
    }
}

impl Puller {
    pub(crate) fn new(registries: Registries) -> Puller {
        let helper_answers =
            registries.helpers.keys().map(|domain| (domain.clone(), Mutex::default())).collect();
        Puller {
            registries,
            client: OnceLock::new(),
            permits: Semaphore::new(MAX_CONCURRENT_PULLS),
            helper_answers,
        }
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
        self.check_allowed(parsed.registry().unwrap_or_default())?;
        Ok(parsed)
    }

    fn check_allowed(&self, domain: &str) -> Result<(), PullFailure> {
        match &self.registries.allowed {
            Some(allowed) if !allowed.contains(domain) => {
                Err(PullFailure::NotAllowed { domain: domain.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Returns the current digest of a name in its registry, or `None` if this node pulls from no registry.
    pub(crate) async fn resolve(
        &self,
        reference: &str,
        login: Option<Credentials>,
    ) -> Result<Option<Digest>, PullFailure> {
        if self.registries.allowed.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(None);
        }
        let (image, client) = (&self.parse(reference)?, self.client()?);
        let look_up = |login: Option<Credentials>| async move {
            Ok(client.look_up(image, login.as_ref(), RESOLVE_TIMEOUT).await?)
        };
        self.with_logins(image, login, look_up).await.map(Some)
    }

    pub(crate) async fn try_login(&self, domain: String, login: &Credentials) -> Result<(), PullFailure> {
        self.check_allowed(&domain)?;
        let tried = timeout(RESOLVE_TIMEOUT, self.client()?.try_login(&domain, login)).await;
        match tried {
            Ok(Err(Problem::Denied(reason))) => Err(PullFailure::Rejected { domain, reason }),
            Ok(other) => other.map_err(PullFailure::Login),
            Err(_) => Err(PullFailure::Silent { domain }),
        }
    }

    /// Runs an operation with the login of a namespace. If there is none or it is denied, for example because it has
    /// expired, the node's credential helper for the registry provides one.
    pub(crate) async fn with_logins<T, F: Future<Output = Result<T, PullFailure>>>(
        &self,
        image: &Reference,
        login: Option<Credentials>,
        operation: impl Fn(Option<Credentials>) -> F,
    ) -> Result<T, PullFailure> {
        let domain = image.registry().unwrap_or_default();
        let Some(helper) = self.registries.helpers.get(domain) else { return operation(login).await };
        if login.is_some() {
            match operation(login).await {
                Err(failure) if failure.of_registry().is_some_and(registry::Error::is_denied) => {}
                result => return result,
            }
        }
        match self.ask(helper, domain).await {
            Ok(login) => operation(Some(login)).await,
            // Public images of the registry need no login.
            Err(error) => match operation(None).await {
                Err(failure) if failure.of_registry().is_some_and(registry::Error::is_denied) => {
                    Err(error.into())
                }
                result => result,
            },
        }
    }

    /// Runs a helper, once for all callers that wait for it. Answers are not used later, because helpers have their own
    /// caches and know when a login expires.
    async fn ask(&self, helper: &Helper, domain: &str) -> Result<Credentials, HelperError> {
        let asked_at = Instant::now();
        let mut last = self.helper_answers[domain].lock().await;
        if let Some((_, login)) = last.as_ref().filter(|(at, _)| *at > asked_at) {
            return Ok(login.clone());
        }
        let registry = if domain == "docker.io" { Helper::DOCKER_HUB } else { domain };
        // The time in the queue counts, or callers would wait for a hanging helper one after the other.
        let login = helper
            .ask(registry, HELPER_TIMEOUT.saturating_sub(Duration::from_secs(asked_at.elapsed().as_secs())))
            .await?;
        *last = Some((Instant::now(), login.clone()));
        Ok(login)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_core::Fault;

    #[test]
    fn temporary_errors_of_registries_do_not_count_against_replicas() {
        let carried = || {
            let problem = Box::new(Problem::Closed(0));
            let (subject, registry) = ("app:1".to_owned(), "registry.test".to_owned());
            io::Error::other(registry::Error { subject, registry, problem, mirrors: Vec::new() })
        };
        let of_layer =
            image::Error::Fetch { image: String::new(), layer: Digest::of(b""), source: carried() };
        for error in [PullError::from(LoadError::Fetch(carried())), of_layer.into()] {
            assert_eq!(PullFailure::Store(error).action_error().fault, Fault::Node);
        }
    }
}
