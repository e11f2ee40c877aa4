//! The two clocks of a server: monotonic and wall-clock time.
//!
//! Deadlines must not depend on changes of the system time by administrators or NTP. Therefore the manager uses
//! [`now`], which starts at the system time and then advances monotonically. [`wall`] is for times that are compared
//! with other clocks or shown to people: certificates, tokens and the audit log.

use std::{
    sync::LazyLock,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use model::{Millis, Timestamp};

static STARTED: LazyLock<(Instant, Timestamp)> = LazyLock::new(|| (Instant::now(), wall()));

/// Returns the monotonic time. Not comparable with the clock of another process.
pub(crate) fn now() -> Timestamp {
    let (started, at) = *STARTED;
    at + Millis::from(started.elapsed())
}

/// Returns the system time, which may jump.
pub(crate) fn wall() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(since_epoch.as_millis() as u64)
}
