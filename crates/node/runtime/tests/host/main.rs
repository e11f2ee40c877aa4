//! Tests with containers on the real host.
//!
//! Run them as root. `tests/run NAME` runs the tests whose name contains NAME.
//!
//! All tests run three times: with all features of this kernel, without those that Linux 6.1 lacks, and without
//! everything newer than 5.10. With `WHARF_WITHOUT` in the environment, they run once, without the features that it
//! lists.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod adopt;
mod errors;
mod exec;
mod exits;
mod files;
mod fixture;
mod freezes;
mod host_access;
mod hostile;
mod isolation;
mod kernels;
mod limits;
mod logs;
mod mounts;
#[cfg(target_arch = "x86_64")]
mod programs;
mod stops;
mod unified;
mod userns;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Command, ExitCode};
use std::time::Instant;

use fixture::Host;

type Test = (&'static str, fn(&Host));

fn main() -> ExitCode {
    if let Some(order) = adopt::owner_order() {
        return adopt::run_owner(&order);
    }
    if let Some(order) = unified::order() {
        return unified::run(&order);
    }
    let filter = std::env::args().skip(1).find(|argument| !argument.starts_with('-')).unwrap_or_default();
    let has_flag = |flag| std::env::args().any(|argument| argument == flag);
    // The options of Rust's test harness that cargo-nextest uses. No test is ignored.
    if has_flag("--ignored") {
        return ExitCode::SUCCESS;
    }
    let is_selected = |name: &str| if has_flag("--exact") { name == filter } else { name.contains(&filter) };
    let suites: [&[Test]; 17] = [
        isolation::TESTS,
        limits::TESTS,
        exits::TESTS,
        stops::TESTS,
        freezes::TESTS,
        logs::TESTS,
        exec::TESTS,
        files::TESTS,
        mounts::TESTS,
        adopt::TESTS,
        host_access::TESTS,
        hostile::TESTS,
        errors::TESTS,
        userns::TESTS,
        kernels::TESTS,
        unified::TESTS,
        #[cfg(target_arch = "x86_64")]
        programs::TESTS,
        #[cfg(not(target_arch = "x86_64"))]
        &[],
    ];
    let tests = suites.into_iter().flatten();
    if has_flag("--list") {
        tests.for_each(|(name, _)| println!("{name}: test"));
        return ExitCode::SUCCESS;
    }
    let host = Host::new();
    let mut failed = Vec::new();
    for (name, test) in tests.filter(|(name, _)| is_selected(name)) {
        let begun = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| test(&host)));
        println!(
            "test {name} ... {} ({} ms)",
            if outcome.is_ok() { "ok" } else { "FAILED" },
            begun.elapsed().as_millis()
        );
        if outcome.is_err() {
            failed.push(*name);
        }
        host.clean();
    }
    drop(host);
    if !failed.is_empty() {
        println!("failed: {failed:?}");
        return ExitCode::FAILURE;
    }
    if std::env::var_os(kernels::WITHOUT).is_some() { ExitCode::SUCCESS } else { on_older_kernels() }
}

/// Runs this binary again, once for each older kernel.
fn on_older_kernels() -> ExitCode {
    for without in [kernels::WHAT_6_1_LACKS, "all"] {
        println!("\nwithout {without}:");
        let mut again = Command::new(std::env::current_exe().unwrap());
        again.args(std::env::args().skip(1)).env(kernels::WITHOUT, without);
        if !again.status().unwrap().success() {
            println!("failed without {without}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
