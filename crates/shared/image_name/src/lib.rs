//! Image references: a digest, which identifies fixed content, or a name, which can refer to another image later.
//!
//! Users write names, nodes store images under them, and the control plane compares both. All of them parse names with
//! this crate, so that `docker.io/library/busybox` equals `busybox:latest` everywhere. Pure, and independent of
//! clusters and hosts.

mod digest;
mod name;
mod platform;

pub use digest::{Digest, DigestError};
pub use name::{Reference, ReferenceError, TaggedName, normal_name, split_registry};
pub use platform::{Platform, PlatformError};
