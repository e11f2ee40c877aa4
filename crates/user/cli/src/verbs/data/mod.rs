//! The commands for volumes, their backups, and images.

pub(super) mod backups;
pub(super) mod image;
pub(super) mod registry;
pub(super) mod volume;
