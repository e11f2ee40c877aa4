//! The tests with real containers that `tests/run` has: the main paths, and the stored data of all releases.
//!
//! They may use only the programs of `tests/prepare basic`. A new test belongs in another suite, unless it replaces one.

mod compose_meaning;
mod jobs;
mod named_volumes;
mod power;
mod restarts;
mod rollouts;
mod stored;
mod three_hosts;
mod tour;
