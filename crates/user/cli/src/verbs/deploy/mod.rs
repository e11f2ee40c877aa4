//! The commands that declare, change and delete services, jobs, configs and secrets. Start at [`apply`].

pub(super) mod add;
pub mod apply;
pub(super) mod convert;
pub(super) mod delete;
pub mod dev;
pub(super) mod diff;
pub(super) mod edit;
mod failovers;
pub(super) mod maintenance;
pub(super) mod modify;
pub(super) mod previews;
pub(super) mod release;
pub(super) mod rollout;
pub(super) mod scale;
pub(super) mod value_set;
