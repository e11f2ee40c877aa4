//! The settings for the repairs that wharf makes by itself.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repairs {
    pub restart: RestartUnhealthy,
    /// Whether proxies avoid a replica that answers with errors while others work.
    pub avoid: bool,
    /// Whether replicas without data leave a crowded node for one that has returned or was added.
    pub spread: bool,
}

impl Default for Repairs {
    fn default() -> Repairs {
        Repairs { restart: RestartUnhealthy::Auto, avoid: true, spread: true }
    }
}

/// Whether a replica is restarted that was ready, and keeps failing its readiness probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestartUnhealthy {
    /// If the probe is a health check in Docker's sense, the replica writes no lasting data, and its restart policy
    /// would restart it after a crash.
    #[default]
    Auto,
    Always,
    Never,
}
