//! Connections of clients, agents and other servers, and the layers between a connection and a gRPC handler.
//!
//! A request passes these modules in this order:
//!
//! 1. [`listener`] accepts TLS connections, [`local_socket`] those of root on this host. Both attach the [`identity`]
//!    that the connection proves.
//! 2. [`unauthenticated`] limits the number and the lifetime of connections without a certificate or a valid token.
//! 3. [`services`] builds the gRPC servers and wraps each service in its [`middleware`]: `access::authentication` for
//!    users, [`host_authorization`] for hosts.
//! 4. [`forwarding`] sends requests that only the leader can answer to the leader, and [`forwarded_response`] ends
//!    their responses if it is lost.
//!
//! [`client_limits`] bounds the concurrent operations of each client. [`panics`] keeps a bug from ending the server.
//!
//! Start reading at `services::Services::serve`.

pub(crate) mod client_limits;
mod forwarded_response;
pub(crate) mod forwarding;
pub(crate) mod host_authorization;
pub mod identity;
pub(crate) mod listener;
pub(crate) mod local_socket;
pub(crate) mod middleware;
mod panics;
pub(crate) mod services;
pub(crate) mod unauthenticated;
