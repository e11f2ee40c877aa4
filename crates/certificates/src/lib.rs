//! Decides when certificates are ordered, renewed and removed. Pure: `server/src/leader` talks to the CAs.

pub mod plan;
pub mod queue;
