//! The steps of a replica on this host: preparation, start, stop and cleanup, and its adoption by a new agent.
//!
//! These modules combine all other parts of `host`, and none of those imports them.

mod access;
mod adopt;
mod clean;
pub(super) mod exits;
mod mount_errors;
mod prepare;
mod recover;
pub(super) mod restriction;
pub(super) mod run;
mod stand_in;
