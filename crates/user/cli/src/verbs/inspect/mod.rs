//! The commands that only show something.

pub(super) mod describe;
pub(super) mod events;
pub(super) mod explain;
pub(super) mod get;
pub(super) mod logs;
pub mod status;
pub(super) mod top;
pub(super) mod version;
