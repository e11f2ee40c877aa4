//! Image transfers: pulls from registries, copies between nodes, and the removal of unused images.

pub(crate) mod chunks;
pub(crate) mod copy;
pub(crate) mod fetch;
pub(crate) mod garbage;
pub(crate) mod pull;
