//! Backups with real disks, servers and the real restic. Needs root, in `tests/private-host`.

#![allow(clippy::unwrap_used)]

mod damage;
mod pruning;
mod restoring;
mod saving;
mod storages;

mod site;
#[path = "../../../volumes/tests/suite/snapshot.rs"]
mod snapshot;
