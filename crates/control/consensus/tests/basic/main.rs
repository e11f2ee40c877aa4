//! Tests of members, of simulated clusters, and of the formats on disk.

mod format;
mod member;
mod simulation;
