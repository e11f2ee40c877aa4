//! Chosen runs of the simulator, and tests of its checkers.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod deliberate_bugs;
#[path = "../basic/explain.rs"]
mod explain;
mod seeds;
