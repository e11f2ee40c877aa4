//! A constant rate of HTTP requests on new connections, with the result of each.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use crate::http;

#[derive(Debug)]
pub struct Load {
    stop: Arc<AtomicBool>,
    /// The number of requests that have ended.
    ended: Arc<AtomicUsize>,
    workers: Vec<JoinHandle<Tally>>,
    started: Instant,
}

/// The results of all requests.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub answered: usize,
    /// The number of responses by the version that they contain.
    pub versions: BTreeMap<String, usize>,
    pub failed: Vec<String>,
    pub lasted: Duration,
}

const WORKERS: u32 = 4;

impl Load {
    /// Sends about `per_second` requests to the port until [`Load::stop`].
    pub fn start(port: u16, per_second: u32) -> Load {
        Load::start_at(Ipv4Addr::LOCALHOST.into(), port, per_second)
    }

    /// Sends the requests to another host.
    pub fn start_at(host: IpAddr, port: u16, per_second: u32) -> Load {
        let (stop, ended) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let pause = Duration::from_secs(1) * WORKERS / per_second;
        let worker = |_| {
            let (stop, ended) = (stop.clone(), ended.clone());
            std::thread::spawn(move || run(host, port, pause, &stop, &ended))
        };
        Load { workers: (0..WORKERS).map(worker).collect(), stop, ended, started: Instant::now() }
    }

    /// Waits until this many further requests have ended.
    pub fn wait_for_requests(&self, further: usize) {
        let ended = || self.ended.load(Ordering::Relaxed);
        let wanted = ended() + further;
        crate::wait_for("further requests", Duration::from_secs(60), || {
            if ended() >= wanted { Ok(()) } else { Err(ended()) }
        });
    }

    pub fn stop(self) -> Tally {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Tally { lasted: self.started.elapsed(), ..Tally::default() };
        for worker in self.workers {
            let tally = worker.join().expect("a worker of the load");
            all.answered += tally.answered;
            all.failed.extend(tally.failed);
            for (version, count) in tally.versions {
                *all.versions.entry(version).or_default() += count;
            }
        }
        all
    }
}

/// Returns the current time in the format of the daemons' logs, to compare failures with them.
pub(crate) fn clock() -> String {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (seconds, micros) = (since_epoch.as_secs() % 86_400, since_epoch.subsec_micros());
    format!("{:02}:{:02}:{:02}.{micros:06}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

fn run(host: IpAddr, port: u16, pause: Duration, stop: &AtomicBool, ended: &AtomicUsize) -> Tally {
    let mut tally = Tally::default();
    let mut next = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        match http::get_within(timing::patience(http::TIMEOUT), (host, port).into(), "/") {
            Ok(body) => {
                tally.answered += 1;
                let version = body.split("version ").nth(1).and_then(|rest| rest.split(',').next());
                *tally.versions.entry(version.unwrap_or("none").to_owned()).or_default() += 1;
            }
            Err(error) => tally.failed.push(format!("{}: {error}", clock())),
        }
        ended.fetch_add(1, Ordering::Relaxed);
        next += pause;
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    tally
}
