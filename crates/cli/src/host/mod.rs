//! The host on which a daemon runs: its name, addresses, locks, memory, ports and systemd services.

pub mod allocator;
pub mod membership;
pub mod memory;
pub mod node_name;
pub mod ports;
pub mod process_lock;
pub mod services;
