//! A timer for the event loop that continues while the host sleeps.
//!
//! Timers of the async runtime stop during that time. This one fires as soon as the host wakes up, if its time has
//! passed.

use std::{io, os::fd::OwnedFd};

use rustix::{
    io::read,
    time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    },
};
use tokio::io::{Interest, unix::AsyncFd};

use crate::{async_fd, state::clock::BootTime};

#[derive(Debug)]
pub(crate) struct Alarm {
    timer: AsyncFd<OwnedFd>,
    set: Option<BootTime>,
}

impl Alarm {
    pub(crate) fn new() -> io::Result<Alarm> {
        let timer = timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
        Ok(Alarm { timer: async_fd::owned(timer, Interest::READABLE)?, set: None })
    }

    /// Waits until `time`. Cancel safe: the future may be dropped, and the method called again with any time.
    pub(crate) async fn at(&mut self, time: BootTime) -> io::Result<()> {
        if self.set != Some(time) {
            timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::ABSTIME, &once(time))?;
            self.set = Some(time);
        }
        loop {
            let mut ready = self.timer.readable().await?;
            // The readiness may belong to an expiry before the timer was set again. Then there is nothing to read.
            if let Ok(expired) = ready.try_io(|timer| Ok(read(timer.get_ref(), &mut [0; 8])?)) {
                self.set = None;
                return expired.map(drop);
            }
        }
    }
}

fn once(BootTime(at): BootTime) -> Itimerspec {
    // A value of zero would disarm the timer.
    let nanos = (at.0 % 1_000 * 1_000_000).max(1);
    Itimerspec {
        it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
        it_value: Timespec { tv_sec: (at.0 / 1_000) as _, tv_nsec: nanos as _ },
    }
}
