//! The version of the running program.
//!
//! `main` sets it at run time, so that a new commit recompiles only the crate `wharf`.

use std::sync::OnceLock;

static VERSION: OnceLock<&str> = OnceLock::new();

pub fn set(version: &'static str) {
    VERSION.get_or_init(|| version);
}

/// Returns a text such as `0.1.0+1a2b3c4d`. Builds without Git lack the commit.
pub fn get() -> &'static str {
    VERSION.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}
