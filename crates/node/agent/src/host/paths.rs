//! The files, folders and devices of this host that containers ask for, and the checks that confine them.

mod cdi;
pub(super) mod devices;
pub(super) mod granted_folders;
pub(super) mod guard;
pub(super) mod host_paths;
