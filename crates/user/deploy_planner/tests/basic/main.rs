//! Tests of the public interface.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

mod contexts;
mod home;
mod order;
mod owners;
mod plans;
mod scripts;
mod world;
