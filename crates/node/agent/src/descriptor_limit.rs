//! The limit of open files, which the agent and the proxy process raise when they start.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit of open files to the hard limit.
///
/// Each replica needs a few descriptors, and the usual soft limit of 1,024 exists for programs that use select(2).
/// Containers do not inherit the change, because the launcher was forked earlier.
pub(crate) fn raise() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}
