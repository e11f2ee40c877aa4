//! The last boot of the host, and the time for which it was off.
//!
//! The modification time of an empty file says when an agent last ran. It is not synced, because journaling file systems
//! commit it within seconds.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use model::Millis;

const INTERVAL: Duration = Duration::from_secs(10);

/// The time after the first lease for which the agent reports an outage. Receivers learn of it meanwhile, and a host that
/// returns later does not cause a second message.
const NOTICE: Duration = Duration::from_secs(90);

/// The times around a boot of the host. Only the first agent after the boot has them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Boot {
    at: Instant,
    last_alive: Option<SystemTime>,
    first_lease: Option<Instant>,
}

impl Boot {
    /// Must be called before [`record_life`] starts.
    pub(crate) fn read(path: &Path) -> Boot {
        let last_alive = fs::metadata(path).and_then(|found| found.modified()).ok();
        Boot { at: Instant::now(), last_alive, first_lease: None }
    }

    pub(crate) fn note_lease(&mut self) {
        self.first_lease.get_or_insert_with(Instant::now);
    }

    pub(crate) fn ago(&self) -> Millis {
        self.at.elapsed().into()
    }

    /// Reads the wall clock each time, because NTP often sets it after the agent has started.
    pub(crate) fn off_for(&self) -> Option<Millis> {
        let last_alive =
            self.last_alive.filter(|_| self.first_lease.is_none_or(|at| at.elapsed() < NOTICE))?;
        Some(last_alive.elapsed().ok()?.saturating_sub(self.at.elapsed()).into())
    }
}

/// Runs until the agent ends.
pub(crate) async fn record_life(path: PathBuf) {
    loop {
        let path = path.clone();
        let touch =
            move || File::options().append(true).create(true).open(path)?.set_modified(SystemTime::now());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(touch).await {
            tracing::debug!(%error, "cannot record that the agent runs");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
