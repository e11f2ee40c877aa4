//! A file with the addresses that the servers of a cluster named last, so that access follows when hosts come and go.
//!
//! It has the value of [`proto::SERVERS_HEADER`]. It may be deleted at any time, and failures to write it are ignored.

use std::{
    fs,
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

#[derive(Clone, Debug)]
pub struct KnownServers {
    path: PathBuf,
    is_updated: Arc<AtomicBool>,
}

impl KnownServers {
    pub fn at(path: PathBuf) -> KnownServers {
        KnownServers { path, is_updated: Arc::default() }
    }

    /// Returns each address with the name of its server.
    pub fn read(&self) -> Vec<(String, String)> {
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        let entries = text.split(',').filter_map(|entry| entry.split_once('='));
        let valid = entries.filter(|(_, it)| dial::is_address(it) || dial::ssh::parse(it).is_some());
        valid.map(|(name, address)| (name.to_owned(), address.to_owned())).collect()
    }

    pub(crate) fn is_updated(&self) -> bool {
        self.is_updated.load(Ordering::Relaxed)
    }

    pub(crate) fn update(&self, list: &[u8]) {
        if self.is_updated.swap(true, Ordering::Relaxed) || fs::read(&self.path).is_ok_and(|it| it == list) {
            return;
        }
        let Some(folder) = self.path.parent() else { return };
        // Several commands may write at the same time.
        let draft = self.path.with_extension(std::process::id().to_string());
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
        let _ = created.and_then(|()| fs::write(&draft, list)).and_then(|()| fs::rename(&draft, &self.path));
    }
}
