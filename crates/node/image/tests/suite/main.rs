//! Tests of the image store with real files, mounts and the tools of other projects.

#![expect(clippy::unwrap_used, reason = "a test fails where it goes wrong")]

mod crash;
mod fuzz;
mod load;
mod overlay;
mod pull;
mod push;
mod support;
mod tools;
mod unpack;
