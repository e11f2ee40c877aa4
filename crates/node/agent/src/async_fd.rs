//! Asynchronous readiness of file descriptors, without a thread for each.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use tokio::io::{Interest, unix::AsyncFd};

/// Reports when `what` becomes readable or writable. Holds a duplicate, so the descriptor stays open.
pub(crate) fn watch(what: &impl AsFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    owned(what.as_fd().try_clone_to_owned()?, interest)
}

/// Like [`watch`], for a descriptor that the caller gives away. It must be non-blocking if it is read or written.
// The alternative constructor of tokio is unsafe, because some types can refer to a descriptor that they do not own.
#[allow(deprecated)]
pub(crate) fn owned(fd: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(fd, interest)
}
