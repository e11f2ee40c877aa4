//! The host's resolvers, as its `resolv.conf` lists them.

use std::{
    fs, io,
    net::{SocketAddr, SocketAddrV4},
    os::unix::fs::MetadataExt,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use error_chain::chain;
use nix::net::if_::if_nametoindex;
use parking_lot::Mutex;

use crate::core::resolv_conf::ResolvConf;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Upstreams {
    path: PathBuf,
    /// The address of this resolver. Forwarding to itself would be a loop.
    own: SocketAddr,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    checked_at: Option<Instant>,
    version: Option<Version>,
    conf: Arc<ResolvConf>,
}

/// Detects changes of the file by modification time, size and inode, because a new file can have an old time.
type Version = (SystemTime, u64, u64);

impl Upstreams {
    pub fn new(own: SocketAddrV4, path: PathBuf) -> Upstreams {
        let (own, conf) = (own.into(), read("", own.into()));
        Upstreams { path, own, current: Mutex::new(Current { checked_at: None, version: None, conf }) }
    }

    /// Returns the current resolvers, and looks for changes of the file at most once a second.
    ///
    /// Reading blocks, but only briefly: the file is small, and the kernel has it in memory.
    pub fn get(&self) -> Arc<ResolvConf> {
        let mut current = self.current.lock();
        if current.checked_at.is_none_or(|checked_at| checked_at.elapsed() >= CHECK_INTERVAL) {
            let is_first = current.checked_at.replace(Instant::now()).is_none();
            // The previous resolvers stay after an error, because programs may replace the file in two steps.
            if let Err(error) = self.refresh(&mut current)
                && (current.version.take().is_some() || is_first)
            {
                let path = self.path.display();
                tracing::warn!(%path, error = chain(&error), "cannot read the host's DNS resolvers");
            }
        }
        Arc::clone(&current.conf)
    }

    fn refresh(&self, current: &mut Current) -> io::Result<()> {
        let metadata = fs::metadata(&self.path)?;
        let version = (metadata.modified()?, metadata.len(), metadata.ino());
        if current.version != Some(version) {
            current.conf = read(&String::from_utf8_lossy(&fs::read(&self.path)?), self.own);
            current.version = Some(version);
            tracing::debug!(conf = ?current.conf, "DNS resolvers of the host");
        }
        Ok(())
    }
}

fn read(text: &str, own: SocketAddr) -> Arc<ResolvConf> {
    let mut conf = ResolvConf::parse(text, |link| if_nametoindex(link).ok());
    conf.servers.retain(|server| *server != own);
    Arc::new(conf)
}
