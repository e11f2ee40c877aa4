//! Tests that only `tests/run full` has: they take long, or race against a timer of wharf.

mod host_loss;
mod packets;
mod published_release;
mod route_visibility;
mod starting;
mod timed;
