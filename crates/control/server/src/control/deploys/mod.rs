//! The calls that change services, jobs, configs, secrets and namespaces. Start at [`write`].

mod clear_namespace;
pub(super) mod facts;
mod namespaces;
mod platforms;
mod ports;
mod runs;
mod traffic;
mod value_sets;
mod write;
