//! Connections to servers, over the Unix socket on the server's own host or over TLS from anywhere.
//!
//! [`dial`] returns a tonic channel, which is used in the same way for both. For TLS, the configuration from the crate
//! `trust` determines the certificate to present and the servers to trust.

pub mod addresses;
pub mod renewal;
pub mod ssh;

use std::{error::Error, fmt, net::Ipv6Addr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryFutureExt, stream::FuturesUnordered};
use hyper_util::rt::TokioIo;
use model::{ClusterId, HostRole};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;
use trust::{
    identity::{Identity, any_server_name},
    tls::explain,
};

/// The address of one server.
#[derive(Clone)]
pub enum ServerEndpoint {
    /// The Unix socket of the server on this host.
    Socket(PathBuf),
    Tls {
        /// Host and port, such as `10.0.0.1:7400`. If there are several with commas between them, the first that answers
        /// is used.
        address: String,
        /// The name that the server's certificate must have.
        name: ServerName<'static>,
        config: Arc<ClientConfig>,
    },
}

impl ServerEndpoint {
    /// Returns the destination if the address leads [through SSH](ssh).
    pub fn ssh_destination(&self) -> Option<&str> {
        if let ServerEndpoint::Tls { address, .. } = self { Some(ssh::parse(address)?.0) } else { None }
    }

    /// Returns the endpoint of any server of a cluster at these addresses. After `ID@`, it has to be that server.
    pub fn in_cluster(cluster: ClusterId, addresses: &str, config: Arc<ClientConfig>) -> ServerEndpoint {
        let (id, address) = addresses.split_once('@').unwrap_or(("", addresses));
        let name = match id.parse() {
            Ok(node) => Identity { cluster, role: HostRole::Server, node }.server_name(),
            Err(_) => any_server_name(cluster),
        };
        ServerEndpoint::Tls { address: address.to_owned(), name, config }
    }
}

/// Whether a text is an address: a host name (RFC 1123 section 2.1) or IP address, with IPv6 in brackets, and a port.
/// Example: `10.0.0.1:7400`.
pub fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    let is_host = match host.strip_prefix('[') {
        Some(number) => number.strip_suffix(']').is_some_and(|number| number.parse::<Ipv6Addr>().is_ok()),
        None => host.len() <= 253 && host.split('.').all(is_label),
    };
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

/// The timeouts of a channel.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The time for connecting, including the TLS handshake.
    pub connect: Duration,
    /// The keep-alive interval. A peer that is silent for this long is pinged, and lost if it does not answer within
    /// the same time.
    pub silence: Duration,
}

#[derive(Debug, thiserror::Error)]
#[error("{way} cannot be reached")]
pub struct DialError {
    pub way: String,
    pub source: Box<dyn Error + Send + Sync>,
}

impl fmt::Display for ServerEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ServerEndpoint::Socket(path) => write!(f, "the server at {}", path.display()),
            ServerEndpoint::Tls { address, .. } => write!(f, "the server at {address}"),
        }
    }
}

impl fmt::Debug for ServerEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The bytes of one call that a peer may send ahead. With a round trip of 100 ms, that allows about 30 MB/s.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The same for all calls of a connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;

/// Connects to a server. If the connection ends, the channel reconnects with the next call.
pub async fn dial(way: ServerEndpoint, patience: Timeouts) -> Result<Channel, DialError> {
    dial_with(way, patience, ssh::Login::Attended).await
}

/// Like [`dial`], with a choice for addresses with SSH. Those have their own limits for connecting, because a person
/// may have to log in.
pub async fn dial_with(
    way: ServerEndpoint,
    patience: Timeouts,
    login: ssh::Login,
) -> Result<Channel, DialError> {
    let endpoint = Endpoint::from_static("http://wharf.internal")
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keep_alive_interval(patience.silence)
        .keep_alive_timeout(patience.silence)
        .keep_alive_while_idle(true);
    let (shown, is_ssh) = (way.to_string(), way.ssh_destination().is_some());
    let connect = async {
        match way {
            ServerEndpoint::Socket(path) => {
                let connect = service_fn(move |_: Uri| {
                    let path = path.clone();
                    async move { UnixStream::connect(path).await.map(TokioIo::new) }
                });
                endpoint.connect_timeout(patience.connect).connect_with_connector(connect).await
            }
            ServerEndpoint::Tls { address, name, config } if is_ssh => {
                let mut next_login = login;
                let connect = move |_: Uri| {
                    // When the channel reconnects, no other attempt competes for the terminal.
                    let login = std::mem::replace(&mut next_login, ssh::Login::Attended);
                    ssh::tunnel::connect(address.clone(), name.clone(), config.clone().into(), login)
                        .map_ok(TokioIo::new)
                };
                endpoint.connect_with_connector(service_fn(connect)).await
            }
            ServerEndpoint::Tls { address, name, config } => {
                let connect =
                    service_fn(move |_: Uri| over_any(address.clone(), name.clone(), config.clone()));
                endpoint.connect_timeout(patience.connect).connect_with_connector(connect).await
            }
        }
    };
    let failed = |source| DialError { way: shown.clone(), source };
    match tokio::time::timeout(if is_ssh { Duration::MAX } else { patience.connect }, connect).await {
        Ok(connected) => connected.map_err(|error| {
            // tonic wraps the TLS error several times, so that its text does not tell why a certificate was rejected.
            let meaning = explain(&error).map(Into::into);
            failed(meaning.unwrap_or_else(|| error.into()))
        }),
        Err(_) => Err(failed(format!("no answer within {:?}", patience.connect).into())),
    }
}

/// Gives each address a head start over the next one, as in RFC 8305. Fails with the error of the first.
async fn over_any(
    addresses: String,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> std::io::Result<TokioIo<TlsStream<TcpStream>>> {
    const HEAD_START: Duration = Duration::from_millis(250);
    let mut attempts = FuturesUnordered::new();
    for (rank, address) in (0..).zip(addresses.split(',')) {
        let connection = over_tls(address.to_owned(), name.clone(), config.clone());
        attempts.push(async move {
            if rank > 0 {
                tokio::time::sleep(HEAD_START * rank).await;
            }
            (rank, connection.await)
        });
    }
    let mut failure = std::io::ErrorKind::AddrNotAvailable.into();
    while let Some(attempt) = attempts.next().await {
        match attempt {
            (_, Ok(connection)) => return Ok(connection),
            (0, Err(error)) => failure = error,
            (_, Err(_)) => {}
        }
    }
    Err(failure)
}

async fn over_tls(
    address: String,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> std::io::Result<TokioIo<TlsStream<TcpStream>>> {
    let stream = TcpStream::connect(address).await?;
    // Most messages are small, and must not be delayed until others follow.
    stream.set_nodelay(true)?;
    TlsConnector::from(config).connect(name, stream).await.map(TokioIo::new)
}

#[cfg(test)]
mod tests {
    #[test]
    fn addresses_are_host_names_or_ip_addresses_with_a_port() {
        for good in ["10.0.0.1:7400", "server-1.example:1", "localhost:65535", "[fe80::1]:7400", "a_b:80"] {
            assert!(super::is_address(good), "{good}");
        }
        let long = format!("{}:80", "a".repeat(64));
        for bad in [
            "10.0.0.1", ":7400", "a:0", "a:65536", "a b:1", "a,b:1", "a\n:1", "::1:80", "[a]:80", "a..b:1",
            &long,
        ] {
            assert!(!super::is_address(bad), "{bad}");
        }
    }
}
