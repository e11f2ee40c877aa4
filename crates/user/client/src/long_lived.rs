//! Methods of clients that outlive single commands and act for several users, such as those of the dashboard.

use proto::v1;
use tonic::codegen::http::header::AUTHORIZATION;
use trust::token::{access::AccessTokenText, login::Locator};

use crate::{
    Client, Error,
    connect::{authorization, tls_pool},
    retry::RetryChannel,
};

impl Client {
    /// Returns a client without credentials, which connects at its first request. The locator needs an address.
    pub fn anonymous(locator: &Locator) -> Result<Client, Error> {
        let pool = tls_pool(locator.cluster, locator.pin, &locator.addresses)?;
        Ok(Client::over(RetryChannel::new(pool, |_| {})))
    }

    /// Returns a client that sends this token over the same connection. The addresses and the pin in the token have no
    /// effect.
    pub fn with_token(&self, token: &AccessTokenText) -> Result<Client, Error> {
        let mut channel = self.channel.clone();
        channel.headers.insert(AUTHORIZATION, authorization(token)?);
        Ok(Client::over(channel))
    }

    /// Returns a client with the same servers and credentials that does not share the connection, and thus the limit of
    /// concurrent calls.
    pub fn with_own_connection(&self) -> Client {
        Client::over(RetryChannel { pool: self.channel.pool.with_own_connection(), ..self.channel.clone() })
    }

    /// Closes the connection after its running requests. The next request opens a new one.
    pub fn disconnect(&self) {
        self.channel.pool.disconnect();
    }

    /// Asks for the addresses of all servers. This client and those derived from it try them after the named ones.
    pub async fn learn_servers(&self) -> Result<(), Error> {
        let members = self.cluster().get_cluster(v1::GetClusterRequest {}).await?.into_inner().members;
        let members = members.into_iter().filter_map(|status| status.member);
        let current = members.filter(|member| member.part() != v1::MemberPart::Removed);
        self.channel.pool.learn(
            current.flat_map(|member| [member.address].into_iter().chain(member.other_addresses)).collect(),
        );
        Ok(())
    }
}
