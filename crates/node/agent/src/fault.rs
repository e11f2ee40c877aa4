//! Decides whether the node or the replica is at fault for an error. A shortage of resources on the node never counts
//! against a replica.

use std::{error::Error, io};

use agent_core::{ActionError, Fault};
use error_chain::chain;
use runtime::{Failure, StartError, Step};
use rustix::io::Errno;

/// Errors that report a temporary shortage of descriptors, memory, disk space or local ports, or a failing disk.
/// Source: errno(3).
const SHORTAGES: [Errno; 8] = [
    Errno::MFILE,
    Errno::NFILE,
    Errno::NOMEM,
    Errno::NOBUFS,
    Errno::NOSPC,
    Errno::DQUOT,
    Errno::IO,
    Errno::ADDRNOTAVAIL,
];

/// Returns a failure of the node, with all causes of the error in its text.
pub(crate) fn node_error(error: &(dyn Error + 'static)) -> ActionError {
    ActionError::of_node(chain(error))
}

/// Returns a failure of the node if one of the causes is a shortage, otherwise a failure of the replica.
pub(crate) fn classify(error: &(dyn Error + 'static)) -> ActionError {
    let fault = if causes(error).any(is_shortage) { Fault::Node } else { Fault::Replica };
    ActionError { reason: chain(error), fault }
}

/// Classifies a failed start of a container, or of a command in one.
///
/// If the memory limit is too small even for the start, the error looks like a shortage on the node. The start is then
/// retried until the deadline of the rollout, with the reason in the replica's message.
pub(crate) fn classify_start(error: &StartError) -> ActionError {
    let fault = match error {
        StartError::NoLauncher | StartError::Io(_) => Fault::Node,
        StartError::Failed(Failure { step: Step::RunDirectory | Step::Log | Step::Nfs, .. }) => Fault::Node,
        StartError::Failed(failure) if failure.errno.is_some_and(is_shortage_number) => Fault::Node,
        // A process that died during the start has most likely exceeded its own memory limit.
        StartError::Failed(_)
        | StartError::Lost
        | StartError::Plan(_)
        | StartError::Seccomp(_)
        | StartError::Exists(_)
        | StartError::NotRunning(_) => Fault::Replica,
    };
    ActionError { reason: chain(error), fault }
}

/// Returns an error and all its sources.
pub(crate) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// Whether the file system or the quota is full.
pub(crate) fn is_full_disk(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_shortage(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error).is_some_and(is_shortage_number)
}

fn is_shortage_number(number: i32) -> bool {
    SHORTAGES.contains(&Errno::from_raw_os_error(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortages_are_failures_of_the_node() {
        let failed = |step, errno: Errno| {
            let errno = Some(errno.raw_os_error());
            StartError::Failed(Failure { step, subject: "x".into(), reason: "no".into(), errno })
        };
        for (error, fault) in [
            (failed(Step::Namespaces, Errno::NFILE), Fault::Node),
            (failed(Step::Rootfs, Errno::NOMEM), Fault::Node),
            (failed(Step::Log, Errno::ACCESS), Fault::Node),
            (failed(Step::Mount, Errno::NOENT), Fault::Replica),
            (failed(Step::Nfs, Errno::NOENT), Fault::Node),
            (failed(Step::Exec, Errno::NOENT), Fault::Replica),
            (StartError::NoLauncher, Fault::Node),
            (StartError::Io(Errno::MFILE.into()), Fault::Node),
            (StartError::Lost, Fault::Replica),
        ] {
            assert_eq!(classify_start(&error).fault, fault, "{error:?}");
        }
        assert_eq!(classify(&io::Error::from(Errno::MFILE)).fault, Fault::Node);
        assert_eq!(classify(&io::Error::from(Errno::CONNREFUSED)).fault, Fault::Replica);
    }

    #[test]
    fn finds_a_shortage_among_the_causes_of_an_error() {
        let path = std::path::PathBuf::from("/x");
        let source = io::Error::from(Errno::NOSPC);
        assert_eq!(classify(&crate::HostError::Write { path, source }).fault, Fault::Node);
    }
}
