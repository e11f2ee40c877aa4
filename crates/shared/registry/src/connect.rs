//! Connections to registries: TCP, through a proxy if one is configured, and TLS.
//!
//! The `Tunnel` of hyper-util 0.1.21 is not used, because its error lacks the proxy's status. Retries need the status
//! to tell a temporary 502 from a final 403, and users need it in the message. It also refuses 2xx answers other than
//! 200.

use std::{
    collections::BTreeSet,
    future::Future,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper::{
    Uri,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_util::{
    client::legacy::connect::{Connected, Connection, HttpConnector},
    rt::TokioIo,
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tower::Service;

use crate::{
    AddressFilter, Config,
    authorities::Authorities,
    origin,
    proxies::{Proxies, Proxy},
    reason::Reason,
};

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("no connection within {0:?}")]
    Timeout(Duration),
    #[error("no connection to {server}")]
    Tcp { server: String, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("the proxy {proxy} does not connect{answer}")]
    ProxyRefused { proxy: String, answer: Reason, is_temporary: bool },
    #[error("the proxy {proxy} closed the connection")]
    ProxyClosed { proxy: String, source: io::Error },
    #[error("{0:?} is not the name of a host")]
    HostName(String),
    #[error(
        "its certificate is not accepted; if a private authority issued it or it is self-signed, pass that certificate to the agents with --registry-ca"
    )]
    Certificate(#[source] rustls::Error),
    #[error("it does not speak TLS; if it serves plain HTTP, allow that for this registry")]
    NotTls,
    #[error(
        "{0} has a link-local address, where clouds offer the credentials of the host; use HTTPS, or allow plain HTTP for this registry"
    )]
    LinkLocal(String),
    #[error("{0} has no address to which connections are allowed")]
    Forbidden(String),
    #[error("the TLS handshake failed")]
    Handshake(#[source] io::Error),
}

impl ConnectError {
    /// Whether every further attempt fails in the same way until a person changes something.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            ConnectError::ProxyRefused { is_temporary, .. } => !is_temporary,
            ConnectError::LinkLocal(_)
            | ConnectError::Forbidden(_)
            | ConnectError::HostName(_)
            | ConnectError::Certificate(_)
            | ConnectError::NotTls => true,
            ConnectError::Timeout(_)
            | ConnectError::Tcp { .. }
            | ConnectError::ProxyClosed { .. }
            | ConnectError::Handshake(_) => false,
        }
    }
}

/// Opens the connections of hyper's client.
#[derive(Clone, Debug)]
pub(crate) struct Connector {
    tcp: HttpConnector,
    authorities: Arc<Authorities>,
    proxies: Arc<Proxies>,
    /// The hosts that the configuration names as registries without TLS, or as mirrors.
    configured_hosts: Arc<BTreeSet<String>>,
    filter: Option<AddressFilter>,
    limit: Duration,
}

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Connector {
    pub(crate) fn new(authorities: Arc<Authorities>, proxies: Arc<Proxies>, config: &Config) -> Connector {
        let limit = config.timeouts.connect;
        let plain = config.plain_http.iter().map(|domain| format!("http://{domain}"));
        let urls = plain.chain(config.mirrors.values().flatten().cloned());
        let hosts = urls.filter_map(|url| Some(origin::host(&url.parse().ok()?).to_owned()));
        let configured_hosts = Arc::new(hosts.collect());
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(Duration::from_secs(30)));
        // Ends an upload whose data the server no longer accepts, long before the limit for slow uplinks.
        #[cfg(target_os = "linux")]
        tcp.set_tcp_user_timeout(Some(Duration::from_secs(60)));
        // The connector divides this time between the addresses of a host, so one unreachable address does not use all
        // of it.
        tcp.set_connect_timeout(Some(limit));
        Connector {
            tcp,
            authorities,
            proxies,
            configured_hosts,
            filter: config.address_filter.clone(),
            limit,
        }
    }

    /// Whether a server on this host supports TLS. Only starts a handshake.
    pub(crate) async fn detect_tls(&self, uri: &Uri) -> bool {
        const LIMIT: Duration = Duration::from_secs(3);
        let handshake = async {
            let stream = self.tcp(uri).await?;
            self.encrypt(Box::new(stream), uri).await
        };
        match timeout(LIMIT.min(self.limit), handshake).await {
            // A rejected certificate also means TLS. Falling back to plain HTTP would hide the error.
            Ok(result) => matches!(result, Ok(_) | Err(ConnectError::Certificate(_))),
            Err(_) => false,
        }
    }

    async fn connect(&self, uri: &Uri) -> Result<Channel, ConnectError> {
        match self.connect_once(uri).await {
            Err(ConnectError::Certificate(_)) => {
                self.authorities.reload();
                self.connect_once(uri).await
            }
            result => result,
        }
    }

    async fn connect_once(&self, uri: &Uri) -> Result<Channel, ConnectError> {
        let proxy = self.proxies.for_uri(uri);
        let stream = self.tcp(proxy.map_or(uri, |proxy| &proxy.uri)).await?;
        // Users choose registries, and these choose the targets of redirects and of requests for tokens.
        let is_chosen = proxy.is_none() && !self.configured_hosts.contains(origin::host(uri));
        let is_link_local = stream.peer_addr().is_ok_and(|peer| subnet::is_link_local(peer.ip()));
        if is_chosen && is_link_local && !origin::is_https(uri) {
            return Err(ConnectError::LinkLocal(origin::name(uri)));
        }
        let mut stream: Box<dyn Stream> = Box::new(stream);
        if let Some(proxy) = proxy {
            if origin::is_https(&proxy.uri) {
                stream = self.encrypt(stream, &proxy.uri).await?;
            }
            if origin::is_https(uri) {
                open_tunnel(&mut stream, proxy, uri).await?;
            }
        }
        if origin::is_https(uri) {
            stream = self.encrypt(stream, uri).await?;
        }
        let sends_to_proxy = proxy.is_some() && !origin::is_https(uri);
        Ok(Channel { stream: TokioIo::new(stream), sends_to_proxy })
    }

    pub(crate) async fn tcp(&self, uri: &Uri) -> Result<tokio::net::TcpStream, ConnectError> {
        if let Some(filter) = &self.filter {
            return filter.connect(uri, self.limit).await;
        }
        let connected = self.tcp.clone().call(uri.clone()).await;
        let failed = |error| ConnectError::Tcp { server: origin::name(uri), source: Box::new(error) };
        Ok(connected.map_err(failed)?.into_inner())
    }

    async fn encrypt(&self, stream: Box<dyn Stream>, uri: &Uri) -> Result<Box<dyn Stream>, ConnectError> {
        Ok(Box::new(handshake(self.authorities.config(), stream, uri).await?))
    }

    /// Returns the TLS configuration without the offer of HTTP, which servers of other protocols may refuse.
    pub(crate) fn config_without_alpn(&self) -> Arc<ClientConfig> {
        let mut config = ClientConfig::clone(&self.authorities.config());
        config.alpn_protocols.clear();
        Arc::new(config)
    }
}

pub(crate) async fn handshake<S: Stream>(
    config: Arc<ClientConfig>,
    stream: S,
    uri: &Uri,
) -> Result<TlsStream<S>, ConnectError> {
    let host = origin::host(uri).to_owned();
    let name = ServerName::try_from(host.clone()).map_err(|_| ConnectError::HostName(host))?;
    TlsConnector::from(config).connect(name, stream).await.map_err(explain)
}

fn explain(error: io::Error) -> ConnectError {
    match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidMessage(_)) => ConnectError::NotTls,
        Some(cause @ rustls::Error::InvalidCertificate(_)) => ConnectError::Certificate(cause.clone()),
        _ => ConnectError::Handshake(error),
    }
}

/// Requests a tunnel to the host of a URI from a proxy (RFC 9110 section 9.3.6).
async fn open_tunnel(stream: &mut Box<dyn Stream>, proxy: &Proxy, uri: &Uri) -> Result<(), ConnectError> {
    const MAX_HEAD_BYTES: usize = 16 << 10;
    let target = format!("{}:{}", uri.host().unwrap_or_default(), origin::port(uri));
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
    if let Some(authorization) = &proxy.authorization {
        request.extend([b"Proxy-Authorization: ", authorization.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    let closed = |source| ConnectError::ProxyClosed { proxy: origin::name(&proxy.uri), source };
    stream.write_all(&request).await.map_err(closed)?;
    stream.flush().await.map_err(closed)?;
    // Reads byte by byte, so as not to consume data after the head.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD_BYTES {
        head.push(stream.read_u8().await.map_err(closed)?);
    }
    let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let status = line.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
    if status.len() == 3 && status.starts_with(b"2") {
        return Ok(());
    }
    // Proxies return 502 or 504 if the server behind them does not respond.
    let is_temporary = status.starts_with(b"5");
    Err(ConnectError::ProxyRefused {
        proxy: origin::name(&proxy.uri),
        answer: Reason::of(line),
        is_temporary,
    })
}

impl Service<Uri> for Connector {
    type Response = Channel;
    // Shared, because hyper's client only returns references to it.
    type Error = Arc<ConnectError>;
    type Future = Pin<Box<dyn Future<Output = Result<Channel, Arc<ConnectError>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let connected = timeout(connector.limit, connector.connect(&uri)).await;
            connected.unwrap_or(Err(ConnectError::Timeout(connector.limit))).map_err(Arc::new)
        })
    }
}

/// A connection for hyper's client.
pub(crate) struct Channel {
    stream: TokioIo<Box<dyn Stream>>,
    /// Whether a proxy receives the requests. It needs absolute URIs in them (RFC 9112 section 3.2.2).
    sends_to_proxy: bool,
}

impl Connection for Channel {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.sends_to_proxy)
    }
}

impl Read for Channel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl Write for Channel {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
