//! The behavior of a revision's programs, and the resulting lifecycle of each process.
//!
//! The behavior is the first argument of the main container. It is therefore part of the revision, and changes with it
//! like any other part of a manifest.

use model::{Bytes, ContainerSpec, ExitCause, Millis, Timestamp};

use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Behaviour {
    Healthy,
    /// Needs seconds to become ready.
    Slow,
    /// Needs seconds to exit after SIGTERM, like a database.
    Lingering,
    /// Ignores SIGTERM.
    Stubborn,
    /// Exits after a while, or is temporarily not ready.
    Flaky,
    /// Stops responding after a while, even to SIGTERM.
    Hanging,
    NeverReady,
    /// Exits soon after its start.
    Crashing,
    /// Is killed by the kernel for its memory usage, immediately or after serving for a while.
    Greedy,
    /// Works for a little longer than the watch of a team, and then exits. Only teams have it.
    CrashingLate,
}

impl Behaviour {
    /// Behaviors without faults. Any failure of such a replica is caused by the cluster.
    pub(crate) const SOUND: [Behaviour; 4] =
        [Behaviour::Healthy, Behaviour::Slow, Behaviour::Lingering, Behaviour::Stubborn];
    pub(crate) const ALL: [Behaviour; 9] = [
        Behaviour::Healthy,
        Behaviour::Slow,
        Behaviour::Lingering,
        Behaviour::Stubborn,
        Behaviour::Flaky,
        Behaviour::Hanging,
        Behaviour::NeverReady,
        Behaviour::Crashing,
        Behaviour::Greedy,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Behaviour::Healthy => "healthy",
            Behaviour::Slow => "slow",
            Behaviour::Lingering => "lingering",
            Behaviour::Stubborn => "stubborn",
            Behaviour::Flaky => "flaky",
            Behaviour::Hanging => "hanging",
            Behaviour::NeverReady => "never-ready",
            Behaviour::Crashing => "crashing",
            Behaviour::Greedy => "greedy",
            Behaviour::CrashingLate => "crashing-late",
        }
    }

    /// Returns the behavior of a container. Containers that name none, such as sidecars and init containers, are
    /// healthy.
    pub(crate) fn of(spec: &ContainerSpec) -> Behaviour {
        let word = spec.args.as_ref().and_then(|args| args.first());
        let named = |behaviour: &Behaviour| word.is_some_and(|word| word == behaviour.as_str());
        Behaviour::ALL.into_iter().chain([Behaviour::CrashingLate]).find(named).unwrap_or(Behaviour::Healthy)
    }

    /// Whether the program eventually stays ready once fault injection has ended.
    pub(crate) fn converges(self) -> bool {
        match self {
            Behaviour::Healthy
            | Behaviour::Slow
            | Behaviour::Lingering
            | Behaviour::Stubborn
            | Behaviour::Flaky
            | Behaviour::CrashingLate
            | Behaviour::Hanging => true,
            Behaviour::NeverReady | Behaviour::Crashing | Behaviour::Greedy => false,
        }
    }
}

/// The future of one process, decided when it starts.
#[derive(Clone, Debug)]
pub(crate) struct Lifecycle {
    pub(crate) ready_from: Option<Timestamp>,
    /// A period in which it is running but not ready.
    pub(crate) stalls: Option<(Timestamp, Timestamp)>,
    pub(crate) hangs_from: Option<Timestamp>,
    /// When and how the process exits by itself.
    pub(crate) ends: Option<(Timestamp, ExitCause)>,
    /// The time between SIGTERM and its exit; `None` if it ignores SIGTERM.
    pub(crate) exits_after_stop: Option<Millis>,
}

impl Lifecycle {
    /// With `calm`, the process has no avoidable faults.
    pub(crate) fn draw(behaviour: Behaviour, calm: bool, now: Timestamp, random: &mut Random) -> Lifecycle {
        let mut lifecycle = Lifecycle {
            ready_from: Some(now + random.millis(5, 300)),
            stalls: None,
            hangs_from: None,
            ends: None,
            exits_after_stop: Some(random.millis(1, 500)),
        };
        match behaviour {
            Behaviour::Healthy => {}
            Behaviour::Slow => lifecycle.ready_from = Some(now + random.millis(1_000, 6_000)),
            Behaviour::Lingering => lifecycle.exits_after_stop = Some(random.millis(1_000, 4_000)),
            Behaviour::Stubborn => lifecycle.exits_after_stop = None,
            Behaviour::Flaky if calm => {}
            Behaviour::Flaky => lifecycle.be_flaky(now, random),
            Behaviour::Hanging if calm => {}
            Behaviour::Hanging => {
                lifecycle.hangs_from = Some(now + random.millis(1_000, 20_000));
                lifecycle.exits_after_stop = None;
            }
            Behaviour::CrashingLate if calm => {}
            Behaviour::CrashingLate => {
                lifecycle.ends = Some((now + random.millis(13_000, 15_000), ExitCause::Code(1)));
            }
            Behaviour::NeverReady => lifecycle.ready_from = None,
            Behaviour::Crashing => {
                let code = random.between(0, 3) as u8;
                lifecycle.ends = Some((now + random.millis(1, 400), ExitCause::Code(code)));
                lifecycle.ready_from = None;
            }
            Behaviour::Greedy => {
                let limit = Bytes(64 << 20);
                let cause = ExitCause::OutOfMemory { limit, peak: limit };
                lifecycle.ends = Some((now + random.millis(10, 8_000), cause));
            }
        }
        lifecycle
    }

    /// Returns the lifecycle of an init container, which exits after its work.
    pub(crate) fn draw_init(calm: bool, now: Timestamp, random: &mut Random) -> Lifecycle {
        let fails = !calm && random.one_in(20);
        let ends = Some((now + random.millis(5, 800), ExitCause::Code(u8::from(fails))));
        Lifecycle {
            ready_from: None,
            stalls: None,
            hangs_from: None,
            ends,
            exits_after_stop: Some(Millis(5)),
        }
    }

    fn be_flaky(&mut self, now: Timestamp, random: &mut Random) {
        if random.one_in(2) {
            self.ends = Some((now + random.millis(500, 20_000), ExitCause::Code(1)));
        } else {
            let from = now + random.millis(500, 20_000);
            self.stalls = Some((from, from + random.millis(500, 8_000)));
        }
    }

    pub(crate) fn is_ready(&self, calm: bool, now: Timestamp) -> bool {
        let stalls = !calm && self.stalls.is_some_and(|(from, until)| from <= now && now < until);
        self.ready_from.is_some_and(|from| from <= now) && !stalls && !self.hangs(calm, now)
    }

    pub(crate) fn hangs(&self, calm: bool, now: Timestamp) -> bool {
        !calm && self.hangs_from.is_some_and(|from| from <= now)
    }
}
