//! Runs of the simulator with a range of seeds.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod explain;
mod seeds;
