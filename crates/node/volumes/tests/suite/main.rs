//! Copies real directories, while other programs write to them. Needs root, because owners and devices are copied.

#![allow(clippy::unwrap_used)] // Clippy exempts tests, but not the modules of an integration test.

mod archive;
mod changes;
mod copying;
mod databases;
mod folder_copy;
mod mapped;
mod project_files;
mod snapshot;
mod sources;
mod space;
mod store;
