//! The version of the running program, and the other facts about its build.
//!
//! `main` sets them at run time, so that a new commit recompiles only the crate `wharf`.

use std::sync::OnceLock;

#[derive(Clone, Copy, Debug)]
pub struct Build {
    /// A text such as `0.5.0+1a2b3c4d`. Builds without Git lack the commit.
    pub version: &'static str,
    /// The time of the commit in Unix seconds, or 0 without Git.
    pub committed_at: u64,
    /// Whether the program has the server and the agent.
    pub runs_hosts: bool,
    /// The stamp of a released program for macOS. Those for Linux have it at the end of their file.
    pub stamp: Option<&'static str>,
}

static BUILD: OnceLock<Build> = OnceLock::new();

pub fn set(build: Build) {
    BUILD.get_or_init(|| build);
}

pub fn build() -> Build {
    let of_tests =
        Build { version: env!("CARGO_PKG_VERSION"), committed_at: 0, runs_hosts: false, stamp: None };
    BUILD.get().copied().unwrap_or(of_tests)
}

pub fn get() -> &'static str {
    build().version
}
