//! The client library of a cluster: connections that survive the loss of a server, queries, watches and views.
//!
//! The crate prints nothing and has no exit codes. It returns an [`Error`] whose texts are written for users, and
//! reports long waits to an [`OnWait`] function. Start at [`Client::connect`], then at [`query::status`].

mod connect;
mod error;
mod known_servers;
mod long_lived;
mod metadata;
mod methods;
mod retry;
mod server_pool;

pub mod amend;
pub mod audit;
pub mod backups;
pub mod caller;
pub mod deploy;
pub mod downgrades;
pub mod exec_stream;
pub mod history;
pub mod host_loss;
mod levels;
pub mod log_stream;
pub mod namespaces;
pub mod nodes;
pub mod overview;
pub mod query;
pub mod releases;
pub mod routes;
pub mod status;
pub mod value_sets;
pub mod volumes;
pub mod wait;
pub mod watch;

pub mod clock;
pub mod display;
pub mod failed;
pub mod policy;
pub mod runs;
pub mod text;
pub mod views;

pub use connect::{
    Client, ClusterClient, ConnectOptions, ConnectionTarget, Consistency, IfRefused, ImageClient,
    LoginClient, RemoteCluster, join_client, login_client,
};
pub use error::Error;
pub use known_servers::KnownServers;
pub use retry::OnWait;

/// The calls of one command that may wait at the same time. A server allows four times as many on a connection.
pub const MAX_PARALLEL_CALLS: usize = 32;
