//! Slots: keeps the wanted replicas running, with or without a rollout.
//!
//! Start at `scale`, which fills and empties slots, and `vacancy`. `global`, `members` and `scripts` add the rules for those
//! kinds of service. `halts` plans stopped services, `unhealthy` repairs replicas that hang, and `delete` removes a service.
//! `holding` and `failback` decide which replica has a slot while a rollout cannot serve, or after a reboot.

pub(crate) mod failback;
pub(crate) mod holding;
pub(crate) mod scale;
pub(crate) mod vacancy;

pub(crate) mod global;
pub(crate) mod halts;
pub(crate) mod members;
pub(crate) mod scripts;
pub(crate) mod unhealthy;

pub(crate) mod delete;
