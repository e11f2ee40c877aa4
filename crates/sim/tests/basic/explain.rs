//! The report of a failing seed.

use std::fmt::Write as _;

use sim::{Shrunk, shrink};

pub fn explain(seed: u64) -> String {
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
