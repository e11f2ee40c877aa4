//! Tests of the plans for services and jobs.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod error_rates;
mod failed_pulls;
mod runs;
mod scripts;
mod small_sites;
mod support;
mod world;
