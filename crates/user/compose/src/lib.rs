//! Compose files and Swarm stack files as a front end: converts a project to wharf's own declarations.
//!
//! [`load`] reads a project as `docker-compose config` does, into a tree of [`Node`]s that know their positions.
//! [`translate`] gives that tree its meaning in wharf. No crate below this one knows Compose.
//!
//! This crate does no I/O: the caller provides the [`Files`]. It does not panic on any input.

mod load;
mod translate;

mod canonical;
mod container_names;

mod files;
mod tree;

pub use container_names::ContainerNames;
pub use files::{FileError, FileKind, Files, LocalFiles, Metadata, Reading, Request, StoredVariables};
pub use load::{
    FILE_NAMES, LOCAL_CONTEXT, MASK, OVERRIDE_NAMES, Project, default_files, is_compose, load, project_name,
    split_command, stored_secret,
};
pub use translate::*;
pub use tree::{Node, Scalar, Value, Variable};
