//! Tests of the agent's pure core. `../host.rs` tests the whole agent, and cannot use Rust's test harness.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod core_properties;
mod core_scripts;
mod dialogue;
mod world;
