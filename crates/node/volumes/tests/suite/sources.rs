//! Sources that change during a pass.

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use volumes::{Entry, Error, LocalVolume, Piece, Source, Time, Wanted, Writers};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Some entries are listed.
    Listed,
    /// The blocks of some files are sent.
    Sent,
}

/// Calls a function after each batch of entries, and after each answer with blocks. Its error interrupts the pass.
pub struct Disturbed<'a, F> {
    pub source: &'a dyn Source,
    pub disturb: Mutex<F>,
}

impl<F: FnMut(Moment) -> Result<(), Error> + Send> Source for Disturbed<'_, F> {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.source.list(writers, &mut |batch| {
            receive(batch)?;
            self.disturb.lock().unwrap()(Moment::Listed)
        })
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.source.read(wanted, receive)?;
        self.disturb.lock().unwrap()(Moment::Sent)
    }
}

/// Creates an empty source and target. They are below the build directory, because /tmp can be a tmpfs, which does not
/// record all changes.
pub fn directories() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let [source, target] = ["source", "target"].map(|name| dir.path().join(name));
    fs::create_dir(&source).unwrap();
    fs::create_dir(&target).unwrap();
    (dir, source, target)
}

/// A local directory without the margin of two seconds, so that files count as unchanged right away.
///
/// This is correct for tests that only change files by complete system calls: before a pass, the clock for ctimes moves
/// on from that of the last change.
pub struct Impatient(pub LocalVolume);

impl Source for Impatient {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let settled = next_tick();
        let receive = RefCell::new(receive);
        self.0.list(writers, &mut |mut batch| {
            batch.iter_mut().for_each(|entry| entry.is_settled = entry.version.ctime < settled);
            receive.borrow_mut()(batch)
        })
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.0.read(wanted, receive)
    }
}

fn now() -> Time {
    let now = clock_gettime(ClockId::RealtimeCoarse);
    Time { seconds: now.tv_sec, nanoseconds: u32::try_from(now.tv_nsec).unwrap() }
}

/// Waits until the clock for ctimes shows another time than for any change so far.
fn next_tick() -> Time {
    let precise = clock_gettime(ClockId::Realtime);
    let before = Time { seconds: precise.tv_sec, nanoseconds: u32::try_from(precise.tv_nsec).unwrap() };
    wait_until("the clock to move on", || now() > before);
    now()
}

pub fn wait_until(what: &str, is_true: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_true() {
        assert!(Instant::now() < deadline, "waited for {what} for a minute");
        std::thread::sleep(Duration::from_millis(1));
    }
}
