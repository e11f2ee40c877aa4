//! Decides when certificates are ordered, renewed and removed. Pure: `server/src/leader` talks to the CAs.
//!
//! - [`plan`]: what is due for the host of a route, and when. Start reading there.
//! - [`scheduler`]: which of these tasks run now. `queue`: which host comes first.
//! - [`attempts`]: which challenge an order uses, and how early it may follow a failed one.
//! - [`failure`]: the record and the explanation of a failed attempt.
//! - [`status`]: the state of a certificate, for users and metrics.
//! - [`authority_rotation`]: the steps that replace the CA of the cluster's own hosts.

pub mod attempts;
pub mod failure;
pub mod plan;
mod queue;
pub mod scheduler;
pub mod status;

pub mod authority_rotation;
