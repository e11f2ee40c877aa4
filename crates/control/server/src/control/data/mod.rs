//! The calls for volumes and their backups.

mod backups;
mod volumes;
