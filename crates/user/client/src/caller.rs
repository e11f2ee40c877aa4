//! The identity of a client, as the servers see it.

use model::{RoleBinding, Timestamp};
use proto::v1;

use crate::{Client, Error, status::decoded};

/// The sender of requests, and its role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The name of the access token, or `root` on the socket of a server.
    pub name: String,
    pub binding: RoleBinding,
    /// `None` if the access never expires.
    pub expires_at: Option<Timestamp>,
}

/// Returns the caller of this client's requests. Needs no leader.
pub async fn get(client: &mut Client) -> Result<Caller, Error> {
    client.get_caller(v1::GetCallerRequest {}).await?.into_inner().try_into()
}

impl TryFrom<v1::GetCallerResponse> for Caller {
    type Error = Error;

    fn try_from(answer: v1::GetCallerResponse) -> Result<Caller, Error> {
        let role = decoded(answer.role().try_into())?;
        let scope = decoded(proto::trust::scope(answer.namespaces))?;
        let expires_at = answer.expires_at_unix_ms.map(Timestamp);
        Ok(Caller { name: answer.name, binding: RoleBinding { role, scope }, expires_at })
    }
}
