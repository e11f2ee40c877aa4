//! Tests of the public interface, on files in memory.
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

mod canonical;
mod load;
mod memory;

mod storage;
mod translation_fuzz;
mod translations;
