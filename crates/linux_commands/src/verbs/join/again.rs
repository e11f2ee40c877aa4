//! `wharf join --again`: gives a node a new certificate. A removed one gets a new identity, and keeps its volumes and
//! images.
//!
//! The new certificate goes to a folder of its own first, so a refused token changes nothing. After an interruption, the
//! command can be repeated.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::say;
use cli::{Failure, OrFail as _, args::Agent};
use model::HostRole;
use trust::{
    bundle::TrustBundle,
    certificate::NodeCertificate,
    folder::{IdentityFolder, StoredIdentity},
};

use crate::{membership::trust_dir, process_lock::ProcessLock};

pub(super) struct Replacement {
    pub(super) staging: Staging,
    /// `None` if the folder has no usable certificate.
    pub(super) former: Option<StoredIdentity>,
    /// Keeps the agent from starting meanwhile. `None` while it runs with an expired certificate.
    pub(super) lock: Option<ProcessLock>,
}

impl Replacement {
    pub(super) fn begin(data: &Path, role: HostRole) -> Result<Replacement, Failure> {
        if role != HostRole::Agent {
            return Err(Failure::new("--again is for agents, but this token is for a server")
                .help("a server joins again with an empty folder"));
        }
        let lock = ProcessLock::try_acquire(&ProcessLock::agent(Agent::PREFIX));
        let lock = lock.or_fail("cannot acquire the agent's lock")?;
        let former = Some(trust_dir(data))
            .filter(|it| it.exists())
            .and_then(|it| IdentityFolder::open(&it).ok()?.load().ok()?);
        let has_expired =
            former.as_ref().is_some_and(|it| it.credentials.certificate().validity().not_after < cli::now());
        if lock.is_none() && !has_expired {
            return Err(running());
        }
        Ok(Replacement { staging: Staging::begin(data)?, former, lock })
    }

    /// Installs the certificate. If it is for another node, the former one and its replicas are forgotten.
    pub(super) fn finish(self, bundle: &TrustBundle, certificate: NodeCertificate) -> Result<(), Failure> {
        let data = &self.staging.data;
        if let Some(former) = self.former.filter(|it| it.credentials.identity() == certificate.identity()) {
            let folder = IdentityFolder::open(&trust_dir(data)).or_cannot("use", data)?;
            folder.install_with(former.credentials.key(), bundle, certificate).or_cannot("use", data)?;
            say("this host stays the same node, with its labels, volumes and replicas");
            return remove_folder(&self.staging.path());
        }
        let _lock = self.lock.ok_or_else(|| running().because("it can only join as a new node"))?;
        let folder = IdentityFolder::open(&self.staging.path()).or_cannot("use", data)?;
        folder.store_bundle(bundle).and_then(|()| folder.install(certificate)).or_cannot("use", data)?;
        for file in agent::Config::node_files(data) {
            durable_file::remove_if_there(&file).or_cannot("remove", &file)?;
        }
        self.staging.finish()
    }
}

fn running() -> Failure {
    Failure::new("an agent is running on this host").help("stop it first: systemctl stop wharf-agent")
}

/// A folder for credentials that take effect only when they are complete.
pub(super) struct Staging {
    data: PathBuf,
}

impl Staging {
    pub(super) fn begin(data: &Path) -> Result<Staging, Failure> {
        let staging = Staging { data: data.to_owned() };
        remove_folder(&staging.path()).map(|()| staging)
    }

    pub(super) fn path(&self) -> PathBuf {
        trust_dir(&self.data).with_extension("new")
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        let trust = trust_dir(&self.data);
        remove_folder(&trust)?;
        let installed = fs::rename(self.path(), &trust).and_then(|()| fs::File::open(&self.data)?.sync_all());
        installed.or_cannot("write", &trust)
    }
}

fn remove_folder(path: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.or_cannot("remove", path),
    }
}
