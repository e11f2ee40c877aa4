//! Runs the simulation with many seeds, none of which may violate an invariant.
//!
//! `WHARF_SIM_SEED=n` replays one seed and prints its trace. `WHARF_SIM_SEEDS=n` sets the number of seeds (default:
//! 300), `WHARF_SIM_FIRST=m` the first one, and `WHARF_SIM_HOURS=h` a time limit instead. The progress is printed
//! every minute. To run overnight with optimization and all assertions:
//!
//! ```text
//! RUSTFLAGS='-C debug-assertions -C overflow-checks' WHARF_SIM_HOURS=8 WHARF_SIM_FIRST=1000000 \
//!     cargo test --profile packaged -p sim no_seed -- --nocapture
//! ```

use std::{
    collections::BTreeMap,
    env,
    fmt::Write as _,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use sim::{Detail, Exemption, REQUEST_KINDS, Shrunk, run, shrink};

const SEEDS: u64 = 300;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

fn from_environment(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text:?}: {error}")))
}

#[test]
fn no_seed_violates_an_invariant() {
    if let Some(seed) = from_environment("WHARF_SIM_SEED") {
        let outcome = run(seed, None, Detail::Lines);
        println!("{}", outcome.trace.join("\n"));
        if outcome.violation.is_some() {
            panic!("{}", explain(seed));
        }
        return println!("seed {seed}: converged after {} ms", outcome.virtual_ms);
    }
    let campaign = Campaign::of_environment();
    let Outcome { done, failed, exemptions } = campaign.run();
    println!("runs with each exemption: {exemptions:#?}");
    let Some(first) = failed.first() else { return println!("{done} seeds, none failed") };
    panic!("{} of {done} seeds fail: {failed:?}\n{}", failed.len(), explain(*first));
}

/// These are beyond the default range. They have a failed move off a drained node, a node that misses a removal, a lost
/// host with an earlier copy elsewhere, restores of services that cannot restart, and restored states with fewer containers
/// or smaller replicas than their nodes run. The later ones concern blocked transfers, scripts, halted services,
/// recoveries without a backup, and the leftover of a restore.
#[test]
fn rare_seeds_violate_no_invariant() {
    for seed in [
        539,
        858,
        1106,
        1281,
        1517,
        1641,
        2_279_307_017,
        2_860_665_304,
        783,
        4_015_631_553,
        3_586_315_105,
        3_586_315_560,
        3_586_315_647,
        1438,
        1212,
        1346,
        3_586_315_589,
        805,
        1315,
        1624,
        1547,
        2_027_010_187,
    ] {
        assert!(run(seed, None, Detail::Hash).violation.is_none(), "{}", explain(seed));
    }
}

#[test]
fn every_kind_of_request_is_accepted_in_the_first_seeds() {
    let mut missing = REQUEST_KINDS.to_vec();
    for seed in 0..300 {
        let accepted = run(seed, None, Detail::Hash).accepted;
        missing.retain(|kind| !accepted.contains(kind));
        if missing.is_empty() {
            return println!("all {} kinds are accepted by seed {seed}", REQUEST_KINDS.len());
        }
    }
    panic!("no plan sends these with success; add them in `src/plan`: {missing:#?}");
}

/// The seeds to run.
struct Campaign {
    first: u64,
    seeds: u64,
    until: Option<Instant>,
}

/// The results of all runs.
#[derive(Default)]
struct Outcome {
    done: u64,
    failed: Vec<u64>,
    exemptions: BTreeMap<Exemption, u64>,
}

impl Campaign {
    fn of_environment() -> Campaign {
        let hours = from_environment("WHARF_SIM_HOURS");
        let seeds = from_environment("WHARF_SIM_SEEDS");
        Campaign {
            first: from_environment("WHARF_SIM_FIRST").unwrap_or(0),
            seeds: seeds.unwrap_or(if hours.is_some() { u64::MAX } else { SEEDS }),
            until: hours.map(|hours| Instant::now() + Duration::from_secs(hours * 3_600)),
        }
    }

    /// Distributes the seeds over threads. Each run uses a single thread.
    fn run(&self) -> Outcome {
        let next = AtomicU64::new(0);
        let outcome = Mutex::new((Outcome::default(), Instant::now()));
        let work = || {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= self.seeds || self.until.is_some_and(|until| Instant::now() >= until) {
                    return;
                }
                let seed = self.first + number;
                let sim::Outcome { violation, exemptions, .. } = run(seed, None, Detail::Hash);
                let (outcome, reported_at) = &mut *outcome.lock().unwrap();
                outcome.done += 1;
                for exemption in exemptions {
                    *outcome.exemptions.entry(exemption).or_default() += 1;
                }
                if let Some(violation) = violation {
                    println!("seed {seed}: {violation}");
                    outcome.failed.push(seed);
                }
                if reported_at.elapsed() >= PROGRESS_INTERVAL {
                    *reported_at = Instant::now();
                    println!("{} seeds, these failed: {:?}", outcome.done, outcome.failed);
                }
            }
        };
        let threads = thread::available_parallelism().map_or(1, usize::from);
        thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
        let (mut outcome, _) = outcome.into_inner().unwrap();
        outcome.failed.sort_unstable();
        outcome
    }
}

fn explain(seed: u64) -> String {
    let Some(Shrunk { faults, requests, runs, outcome }) = shrink(seed, None) else {
        return format!("seed {seed} does not fail again: the simulation is not deterministic");
    };
    let mut text = String::new();
    let violation = outcome.violation.map(|violation| violation.to_string()).unwrap_or_default();
    writeln!(text, "seed {seed} violates an invariant: {violation}").unwrap();
    writeln!(text, "the smallest failing plan, found in {runs} runs, has").unwrap();
    faults.iter().for_each(|fault| writeln!(text, "  fault  {fault}").unwrap());
    requests.iter().for_each(|request| writeln!(text, "  request {request}").unwrap());
    writeln!(text, "and ends with").unwrap();
    let shown = outcome.trace.len().saturating_sub(40);
    outcome.trace[shown..].iter().for_each(|line| writeln!(text, "  {line}").unwrap());
    writeln!(text, "replay: WHARF_SIM_SEED={seed} tests/run no_seed_violates --no-capture").unwrap();
    text
}
