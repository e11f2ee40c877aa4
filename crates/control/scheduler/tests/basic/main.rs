//! Tests of the placement of replicas.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod placing;
mod scripts;
mod views;
