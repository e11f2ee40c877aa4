//! `wharf join --again`: gives the data folder of a removed node a new identity, and keeps its volumes and images.
//!
//! The new certificate goes to a folder of its own first, so a refused token changes nothing. After an interruption, the
//! command can be repeated.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use cli::{Failure, OrFail as _, args::Agent};
use model::HostRole;

use crate::{membership::trust_dir, process_lock::ProcessLock};

pub(super) struct Replacement {
    data: PathBuf,
    /// Keeps the agent from starting meanwhile.
    _lock: ProcessLock,
}

impl Replacement {
    pub(super) fn begin(data: &Path, role: HostRole) -> Result<Replacement, Failure> {
        if role != HostRole::Agent {
            return Err(Failure::new("--again is for agents, but this token is for a server")
                .help("a server joins again with an empty folder"));
        }
        let lock = ProcessLock::try_acquire(&ProcessLock::agent(Agent::PREFIX));
        let lock = lock.or_fail("cannot acquire the agent's lock")?;
        let running = || {
            Failure::new("an agent is running on this host").help("stop it first: systemctl stop wharf-agent")
        };
        let replacement = Replacement { data: data.to_owned(), _lock: lock.ok_or_else(running)? };
        remove_folder(&replacement.trust_dir())?;
        Ok(replacement)
    }

    /// Returns the folder for the new certificate.
    pub(super) fn trust_dir(&self) -> PathBuf {
        trust_dir(&self.data).with_extension("new")
    }

    /// Forgets the former node and its replicas, and installs the new certificate.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let trust = trust_dir(&self.data);
        for file in agent::Config::node_files(&self.data) {
            durable_file::remove_if_there(&file).or_cannot("remove", &file)?;
        }
        remove_folder(&trust)?;
        let installed =
            fs::rename(self.trust_dir(), &trust).and_then(|()| fs::File::open(&self.data)?.sync_all());
        installed.or_cannot("write", &trust)
    }
}

fn remove_folder(path: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.or_cannot("remove", path),
    }
}
