//! The agent's files, with which its next process continues: identity, ledger, directory, clock and lease.
//!
//! Identity, ledger and directory survive a reboot of the host. Clock and lease are valid only until the next reboot.

pub(crate) mod boot;
pub(crate) mod clock;
pub(crate) mod directory_file;
pub(crate) mod identity;
pub(crate) mod lease_file;
pub(crate) mod ledger;
pub(crate) mod settled_time;
pub(crate) mod value_store;
pub(crate) mod volume_inventory;
