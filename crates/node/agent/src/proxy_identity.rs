//! The user and the name that a proxy process takes, and by which the agent recognizes it.

use std::ffi::CStr;

/// The user and group id. Debian and systemd do not assign it, and it also exists on hosts that are containers with
/// 65,536 ids. With `nobody`, other daemons could send signals to the proxy.
pub(crate) const USER_ID: u32 = 65_520;

/// The name in the lists of processes and sockets.
pub(crate) const PROCESS_NAME: &CStr = c"wharf-proxy";
