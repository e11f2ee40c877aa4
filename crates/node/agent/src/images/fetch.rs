//! Brings a missing image to this node: from other nodes if they provide it (`copy.rs`), otherwise from its registry
//! (`pull.rs`).
//!
//! Other nodes come first, because registries limit pulls and logins expire. Start at [`Fetcher::fetch`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use agent_core::{ActionError, Fault};
use error_chain::chain;
use image::{Keep, Store};
use model::{Assignment, Digest};
use parking_lot::Mutex;

use crate::{
    host::{Host, puller::PullFailure},
    images::{
        copy::{Copier, Extent, Patience},
        pull,
    },
    tasks::blocking,
    wanted_image::{InRegistry, Login, Purpose, WantedImage},
};

#[derive(Debug)]
pub(crate) struct Fetcher {
    copier: Copier,
    /// One lock for each image that is being fetched.
    in_progress: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
}

impl Fetcher {
    pub(crate) fn new(copier: Copier) -> Fetcher {
        Fetcher { copier, in_progress: Mutex::default() }
    }

    /// Fetches the missing images of a replica. Returns whether there were any.
    pub(crate) async fn fetch_missing(
        &self,
        host: &Host,
        assignment: &Assignment,
    ) -> Result<bool, ActionError> {
        let mut any = false;
        for image in assignment.template.images() {
            let Some(digest) = image.digest.clone() else { continue };
            let registry = image.from_registry.then(|| InRegistry {
                reference: image.reference.clone(),
                login: Login::OfNamespace(assignment.service.namespace.clone()),
            });
            any |= self.fetch(host, &WantedImage { digest, purpose: Purpose::Run, registry }).await?;
        }
        Ok(any)
    }

    /// Returns whether the image was fetched. One that neither a node nor a registry has stays missing, and
    /// `Host::prepare` reports it.
    pub(crate) async fn fetch(&self, host: &Host, wanted: &WantedImage) -> Result<bool, ActionError> {
        let has_source = wanted.registry.is_some() || self.copier.has_peers();
        if !has_source || is_present(host, wanted).await? {
            return Ok(false);
        }
        let lock = self.lock_for(&wanted.digest);
        let _guard = lock.lock().await;
        // Another task may have fetched the image in the meantime.
        if is_present(host, wanted).await? {
            return Ok(false);
        }
        match &wanted.registry {
            _ if wanted.purpose == Purpose::ProvideAllPlatforms => {
                self.copier.copy(host, &wanted.digest, Extent::AllPlatforms, Patience::Long).await
            }
            Some(source) => self.copy_or_pull(host, wanted, source).await.map(|()| true),
            None => self.copier.copy(host, &wanted.digest, Extent::Own(Keep::All), Patience::Long).await,
        }
    }

    async fn copy_or_pull(
        &self,
        host: &Host,
        wanted: &WantedImage,
        source: &InRegistry,
    ) -> Result<(), ActionError> {
        // The allowed registries also apply to copies.
        host.puller.parse(&source.reference).map_err(|failure| failure.action_error())?;
        let keep = match wanted.purpose {
            Purpose::Provide | Purpose::ProvideAllPlatforms => Keep::All,
            Purpose::Run if self.copier.has_peers() => Keep::Fetched,
            Purpose::Run => Keep::Nothing,
        };
        let copied = self.copier.copy(host, &wanted.digest, Extent::Own(keep), Patience::Short).await;
        if matches!(copied, Ok(true)) {
            return Ok(());
        }
        let mut pulled = pull::pull(host, source, &wanted.digest, keep).await;
        // The image may fit without its compressed layers.
        if matches!(keep, Keep::Fetched) && pulled.as_ref().is_err_and(PullFailure::is_full_disk) {
            pulled = pull::pull(host, source, &wanted.digest, Keep::Nothing).await;
        }
        let refusal = match pulled {
            Ok(()) => return Ok(()),
            Err(failure) => failure.action_error(),
        };
        if copied.is_ok() {
            return Err(refusal);
        }
        // Other nodes have the image, and are now the only source.
        match self.copier.copy(host, &wanted.digest, Extent::Own(keep), Patience::Long).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(refusal),
            Err(error) => {
                let fault = if error.fault == Fault::Node { Fault::Node } else { refusal.fault };
                Err(ActionError { reason: format!("{}; {}", refusal.reason, error.reason), fault })
            }
        }
    }

    /// Returns the lock of an image. Concurrent transfers of an image would each count against a registry's limit.
    fn lock_for(&self, image: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut in_progress = self.in_progress.lock();
        in_progress.retain(|_, lock| lock.strong_count() > 0);
        let known = in_progress.get(image).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let lock = Arc::default();
            in_progress.insert(image.clone(), Arc::downgrade(&lock));
            lock
        })
    }
}

async fn is_present(host: &Host, wanted: &WantedImage) -> Result<bool, ActionError> {
    let (store, digest, purpose) = (host.images.clone(), wanted.digest.clone(), wanted.purpose);
    let look = move || match purpose {
        Purpose::Run => can_run(&store, &digest),
        Purpose::Provide => store.is_copyable(&digest),
        Purpose::ProvideAllPlatforms => store.has_all_platforms(&digest),
    };
    blocking(look).await.map_err(|panic| ActionError::of_node(chain(&panic)))
}

/// Whether an image can be used without fetching anything. Other errors occur again when the image is used.
fn can_run(store: &Store, digest: &Digest) -> bool {
    match store.prepare(digest) {
        Ok(_) => true,
        Err(error) => !matches!(error, image::Error::NoSuchImage { .. } | image::Error::DamagedBlob { .. }),
    }
}
