//! Notifies systemd of a daemon's state, by the protocol of sd_notify(3). Without systemd, nothing is sent.
//! A daemon with a defect ends, so that systemd restarts it: see `panics.rs`.

mod kept_sockets;
mod panics;

use std::future::pending;

use sd_notify::NotifyState;
use tokio::time::{Interval, MissedTickBehavior, interval};

pub use kept_sockets::KeptSockets;
pub use panics::{Panicked, contain, contain_call, exit_on_panic};

/// Reports that the daemon has started; units that are ordered after it may start.
pub fn ready() {
    tell(&[NotifyState::Ready]);
}

/// Reports that the daemon is stopping and will exit by itself.
pub fn stopping() {
    tell(&[NotifyState::Stopping]);
}

fn tell(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "systemd cannot be notified");
    }
}

/// The keep-alive messages of a unit with `WatchdogSec`. systemd restarts a daemon that stops sending them.
#[derive(Debug)]
pub struct Watchdog(Option<Interval>);

impl Watchdog {
    /// Sends three messages per `WatchdogSec`, and none if the unit has no watchdog.
    pub fn new() -> Watchdog {
        let every = sd_notify::watchdog_enabled().map(|limit| {
            let mut every = interval(limit / 3);
            every.set_missed_tick_behavior(MissedTickBehavior::Delay);
            every
        });
        Watchdog(every)
    }

    /// Completes when the next message is due; cancelling it loses nothing.
    pub async fn due(&mut self) {
        match &mut self.0 {
            Some(every) => drop(every.tick().await),
            None => pending().await,
        }
    }

    /// Sends a keep-alive message. The part of the daemon that must not hang calls this.
    pub fn alive(&self) {
        tell(&[NotifyState::Watchdog]);
    }
}

impl Default for Watchdog {
    fn default() -> Watchdog {
        Watchdog::new()
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::net::UnixDatagram, time::Duration};

    use super::*;

    /// This is a single test, because it changes the environment of the process.
    #[test]
    fn tells_the_socket_that_systemd_names() {
        let folder = std::env::temp_dir().join(format!("wharf-notify-{}", std::process::id()));
        let systemd = UnixDatagram::bind(&folder).expect("a socket");
        systemd.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout");
        #[expect(clippy::disallowed_methods, reason = "systemd passes its socket in the environment")]
        // SAFETY: no other thread of this test binary reads the environment.
        unsafe {
            std::env::set_var("NOTIFY_SOCKET", &folder);
            std::env::set_var("WATCHDOG_USEC", "30000");
        }
        let hear = || {
            let mut text = [0; 64];
            let length = systemd.recv(&mut text).expect("a message");
            String::from_utf8_lossy(&text[..length]).trim().to_owned()
        };
        ready();
        assert_eq!(hear(), "READY=1");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        runtime.block_on(async {
            let mut watchdog = Watchdog::new();
            for _ in 0..2 {
                watchdog.due().await;
                watchdog.alive();
                assert_eq!(hear(), "WATCHDOG=1");
            }
        });
        stopping();
        assert_eq!(hear(), "STOPPING=1");
        std::fs::remove_file(folder).expect("the socket is removed");
    }
}
