//! The surroundings of a container: its files in `/etc`, mount points, user ids, limits, configs and secrets.

mod etc;
pub(super) mod skeleton;
pub(super) mod ulimits;
pub(super) mod users;
mod values;
