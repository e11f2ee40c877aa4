//! Tests of the codec, and of the conversions in `proto` that it builds on.

// Failing to read a golden file or to create a value is a failure of the test.
#![allow(clippy::unwrap_used)]

mod decode_errors;
mod golden;
mod round_trip;
mod strategies;
