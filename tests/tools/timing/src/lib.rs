//! Upper limits of time in tests, and a clock for tests of timers.
//!
//! The result of `tests/run` must not depend on the speed of the machine, so its limits only end a test that hangs.
//! `tests/run full` and `tests/run long` use the limits as they are stated. cargo-nextest names the suite and the group
//! of the test in environment variables.

use std::{env, time::Duration};

/// The time that a slow or busy machine may need in addition to any limit.
const SLACK: Duration = Duration::from_secs(120);

/// Returns how long a test waits for something that takes much less than `stated` on an ordinary machine.
pub fn patience(stated: Duration) -> Duration {
    if matches!(suite().as_str(), "full" | "long") { stated } else { stated + SLACK }
}

/// Returns the limit for something that wharf promises to do within `stated`. See [`checks_promises`].
#[track_caller]
pub fn promised(stated: Duration) -> Duration {
    if checks_promises() { stated } else { stated + SLACK }
}

/// Returns whether this test has the machine to itself, and has to check its promises about time.
///
/// Fails in `tests/run full` unless the test is in a module `timed`, so that no promise remains unchecked.
#[track_caller]
pub fn checks_promises() -> bool {
    let suite = suite();
    let is_alone = env::var("NEXTEST_TEST_GROUP").is_ok_and(|group| group == "alone");
    assert!(is_alone || suite != "full", "put this test into a module with the name `timed`");
    is_alone || suite == "long"
}

/// Advances tokio's paused clock in small steps, and only while all tasks wait, so a stall of the machine takes no time.
/// Without the steps, tokio would jump to the next timeout while data is still in a socket.
pub fn step_clock() {
    const STEP: Duration = Duration::from_millis(1);
    tokio::spawn(async {
        loop {
            tokio::time::sleep(STEP).await;
            // The timers of TCP use the real clock.
            std::thread::sleep(STEP);
        }
    });
}

fn suite() -> String {
    env::var("NEXTEST_PROFILE").unwrap_or_default()
}
