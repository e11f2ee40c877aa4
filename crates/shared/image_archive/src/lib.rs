//! The formats of container images: their documents, and the archives and folders in which tools export them.
//!
//! This crate copies the files of an image into a staging area and verifies them. It unpacks no layer, so it needs no
//! Linux. The command line then sends the files to a cluster, and the crate `image` keeps them on a node.
//!
//! All functions block. Start at [`load::read_archive`].

#![forbid(unsafe_code)]

pub mod load;

pub mod blob;
pub mod compression;
pub mod digest;
pub mod document;
mod io_error;
pub mod platforms;

pub use io_error::{At, IoError, advice};
pub use platforms::{Platforms, host_platform};
