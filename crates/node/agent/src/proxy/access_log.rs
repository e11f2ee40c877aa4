//! The access logs of services. The proxy process writes them ([`Writer`]), and the agent reads them (`relay`).
//!
//! Each service has one log on each node, in the format of container logs ([`runtime::logs`]).

mod files;
mod line;
#[cfg(test)]
mod tests;
mod writer;

use std::path::{Path, PathBuf};

use model::ServiceKey;

pub use self::writer::Writer;

/// Returns the file in `dir` with the newest lines of a service.
pub(crate) fn current_file(dir: &Path, service: &ServiceKey) -> PathBuf {
    dir.join(files::name(service, 0))
}
