//! Runs of the simulator, and tests of its checkers.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod deliberate_bugs;
mod seeds;
