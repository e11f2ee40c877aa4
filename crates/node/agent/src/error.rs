//! The errors that end the agent.

use std::path::PathBuf;

use tokio::task::JoinError;

use crate::{
    fault::{causes, is_full_disk},
    host::HostError,
    session::EndpointsError,
    state::{identity::IdentityError, ledger::LedgerError},
};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Host(#[from] HostError),
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Endpoints(#[from] EndpointsError),
    #[error("cannot use the lease file {}", path.display())]
    Lease { path: PathBuf, source: std::io::Error },
    #[error("cannot use the clock file {}", path.display())]
    Clock { path: PathBuf, source: std::io::Error },
    #[error("cannot set a timer")]
    Alarm(#[source] std::io::Error),
    #[error("cannot draw random numbers")]
    Random(#[source] std::io::Error),
    #[error("the launcher ended; containers keep running, and the next agent adopts them")]
    LauncherEnded,
    #[error(
        "IPv6 was disabled on this host; containers keep running, and the next agent continues with IPv4"
    )]
    Ipv6Disabled,
    #[error("cannot watch the launcher")]
    Launcher(#[source] std::io::Error),
    #[error("a task of the agent panicked; its message is in the log")]
    Panicked(#[from] JoinError),
}

impl Error {
    pub(crate) fn is_full_disk(&self) -> bool {
        if let Error::Ledger(error) = self {
            return error.is_full_disk();
        }
        causes(self).any(|cause| cause.downcast_ref::<std::io::Error>().is_some_and(is_full_disk))
    }
}
