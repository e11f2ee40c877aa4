//! The identity of the other end of a connection, proved by its certificate or by the local socket.
//!
//! Users also have an identity per request: see `access::caller`.

use std::net::SocketAddr;

use model::{HostRole, NodeId};
use tonic::Status;
use trust::identity::Identity;

use crate::connections::unauthenticated::AuthenticationStatus;

/// Facts about a connection. Each of its requests has them as an extension.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    pub identity: ConnectionIdentity,
    /// `None` for the local socket.
    pub from: Option<SocketAddr>,
    /// Only for unauthenticated connections.
    pub(crate) authentication: Option<AuthenticationStatus>,
}

/// For connections without a network address.
impl From<ConnectionIdentity> for ConnectionInfo {
    fn from(caller: ConnectionIdentity) -> ConnectionInfo {
        ConnectionInfo { identity: caller, from: None, authentication: None }
    }
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionIdentity {
    /// Root on this host, over the local socket.
    LocalRoot,
    /// A host of this cluster, by its certificate.
    Host(Identity),
    /// Any client without a certificate. Its requests may have an access token or a join token.
    Unauthenticated,
}

impl ConnectionIdentity {
    /// Returns the identity for a request. Requests without a connection count as unauthenticated.
    pub fn of(extensions: &tonic::Extensions) -> ConnectionIdentity {
        extensions.get::<ConnectionInfo>().map_or(ConnectionIdentity::Unauthenticated, |info| info.identity)
    }

    /// Returns the member id of a server. The node id in a server's certificate is its member id.
    pub fn member_id(self) -> Result<consensus::MemberId, Status> {
        match self {
            ConnectionIdentity::Host(Identity { role: HostRole::Server, node, .. }) => Ok(node.0),
            ConnectionIdentity::Host(Identity { role: HostRole::Agent, .. })
            | ConnectionIdentity::LocalRoot
            | ConnectionIdentity::Unauthenticated => {
                Err(Status::permission_denied("only servers of this cluster may call this"))
            }
        }
    }

    /// Checks that the caller may act for the agent of `node`.
    pub fn check_is_agent_of(self, node: NodeId) -> Result<(), Status> {
        match self {
            ConnectionIdentity::LocalRoot => Ok(()),
            ConnectionIdentity::Host(Identity { role: HostRole::Agent, node: own, .. }) if own == node => {
                Ok(())
            }
            ConnectionIdentity::Host(identity) => Err(Status::permission_denied(format!(
                "the certificate of {identity} is not valid for the agent of node {node}"
            ))),
            ConnectionIdentity::Unauthenticated => Err(not_joined()),
        }
    }

    /// Checks that the caller is an agent of the cluster or root on this host.
    pub fn check_is_agent(self) -> Result<(), Status> {
        match self {
            ConnectionIdentity::LocalRoot
            | ConnectionIdentity::Host(Identity { role: HostRole::Agent, .. }) => Ok(()),
            ConnectionIdentity::Host(identity) => Err(Status::permission_denied(format!(
                "the certificate of {identity} is not valid for an agent"
            ))),
            ConnectionIdentity::Unauthenticated => Err(not_joined()),
        }
    }
}

fn not_joined() -> Status {
    Status::unauthenticated("only agents of this cluster may call this: join first, see `wharf join --help`")
}
