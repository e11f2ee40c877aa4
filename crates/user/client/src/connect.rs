//! Connections to the servers of a cluster, and the gRPC clients that share them.
//!
//! A connection is made before the first request, so that an unreachable server is reported as that. A server that has
//! just started may not listen yet; clients wait up to [`STARTUP_TIMEOUT`] for it. All clients retry requests (`retry`).
//! Start at [`Client::connect`].

use std::{
    error::Error as StdError,
    io::{self, ErrorKind},
    ops::{Deref, DerefMut},
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use dial::{DialError, ServerEndpoint};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use model::ClusterId;
use proto::{
    MAX_MESSAGE_BYTES,
    v1::{
        cluster_client, control_client::ControlClient, image_registry_client::ImageRegistryClient,
        join_client::JoinClient, login_client, metrics_client::MetricsClient,
        notifications_client::NotificationsClient, oidc_client::OidcClient,
    },
};
use rustls::time_provider::DefaultTimeProvider;
use tonic::codegen::http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use trust::{
    certificate::Pin,
    identity::any_server_name,
    tls::{ClientAuth, ServerTrust, client_config},
    token::{access::AccessTokenText, login::Locator},
};
use zeroize::Zeroizing;

use crate::{
    KnownServers,
    error::Error,
    retry::{OnWait, RetryChannel},
    server_pool::{ServerPool, Unreachable, root_cause},
};

/// A client for members, settings, certificates and tokens.
pub type ClusterClient = cluster_client::ClusterClient<RetryChannel>;
/// A client for logins.
pub type LoginClient = login_client::LoginClient<RetryChannel>;
/// A client for pushing images.
pub type ImageClient = ImageRegistryClient<RetryChannel>;

/// The address and credentials of a cluster.
#[derive(Clone, Debug)]
pub enum ConnectionTarget {
    /// The socket of a server on this host.
    Socket(PathBuf),
    Remote(Box<RemoteCluster>),
}

/// A cluster that is reached over TLS.
#[derive(Clone, Debug)]
pub struct RemoteCluster {
    /// The setting that selected the cluster, for errors: `context prod`.
    pub selected_by: String,
    /// Host and port of servers, at least one, in the order in which they are tried.
    pub addresses: Vec<String>,
    pub token: AccessTokenText,
    /// The SHA-256 of the CA's public key.
    pub pin: Pin,
    /// The place for the addresses that the servers name, if later commands can use them.
    pub known_servers: Option<KnownServers>,
}

#[derive(Clone, Copy, Debug)]
pub struct ConnectOptions {
    pub consistency: Consistency,
    pub if_refused: IfRefused,
    pub on_wait: OnWait,
}

/// The consistency of reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// Reads return every write that was acknowledged before them.
    Linearizable,
    /// Any server answers from its local state, without a leader.
    Stale,
    /// The leader answers, also requests that every server could answer.
    Leader,
}

/// The reaction to a host on which no server listens. A server may be starting or restarting there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfRefused {
    Wait,
    Fail,
}

/// A connection to a cluster. It dereferences to the gRPC client for services, nodes, logs and containers. Clones share
/// the connection.
#[derive(Clone, Debug)]
pub struct Client {
    control: ControlClient<RetryChannel>,
    pub(crate) channel: RetryChannel,
    /// The consent for all deploys and undos of a command.
    pub downgrades: crate::downgrades::Consent,
}

impl Client {
    /// Returns after a server has accepted the connection.
    pub async fn connect(target: &ConnectionTarget, options: ConnectOptions) -> Result<Client, Error> {
        let mut headers = HeaderMap::new();
        let read = match options.consistency {
            Consistency::Linearizable => None,
            Consistency::Stale => Some("stale"),
            Consistency::Leader => Some("leader"),
        };
        if let Some(read) = read {
            headers.insert("wharf-read", HeaderValue::from_static(read));
        }
        let pool = match target {
            ConnectionTarget::Socket(socket) => ServerPool::new(vec![ServerEndpoint::Socket(socket.clone())]),
            ConnectionTarget::Remote(cluster) => {
                headers.insert(AUTHORIZATION, authorization(&cluster.token)?);
                tls_pool(cluster.token.token.cluster, cluster.pin, &cluster.addresses)?
            }
        };
        let socket =
            if let ConnectionTarget::Socket(socket) = target { Some(socket.as_path()) } else { None };
        let connected = match options.if_refused {
            IfRefused::Wait => connect_while_starting(&pool, socket, options.on_wait).await,
            IfRefused::Fail => pool.channel().await.map(drop),
        };
        connected.map_err(|unreachable| match target {
            ConnectionTarget::Socket(socket) => explain_unreachable(socket, unreachable),
            ConnectionTarget::Remote(cluster) => unreachable.into_error(&cluster.selected_by),
        })?;
        let known_servers = match target {
            ConnectionTarget::Socket(_) => None,
            ConnectionTarget::Remote(cluster) => cluster.known_servers.clone(),
        };
        Ok(Client::over(RetryChannel { headers, known_servers, ..RetryChannel::new(pool, options.on_wait) }))
    }

    pub(crate) fn over(channel: RetryChannel) -> Client {
        let control = ControlClient::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Client {
            control: control.max_encoding_message_size(MAX_MESSAGE_BYTES),
            channel,
            downgrades: Default::default(),
        }
    }

    /// Returns a client whose queries wait for a server that restarts. For commands that ask repeatedly.
    pub fn patient(&self) -> Client {
        Client::over(RetryChannel { is_patient: true, ..self.channel.clone() })
    }

    /// Returns a client whose changes reach servers of the previous release too. For upgrades and joins, whose requests
    /// those servers understand.
    pub fn without_level_check(&self) -> Client {
        Client::over(RetryChannel { checks_level: false, ..self.channel.clone() })
    }

    /// Asks all servers, because one without a leader may only be cut off. Returns whether one has a leader. This client and
    /// its clones then continue with that one.
    pub async fn switch_to_server_with_leader(&self) -> bool {
        let ask = async |pool: ServerPool| {
            let client = Client::over(RetryChannel { pool: pool.clone(), ..self.channel.clone() });
            let seen = client.cluster().get_cluster(proto::v1::GetClusterRequest {}).await.ok()?;
            seen.into_inner().leader.map(|_| pool)
        };
        let answers = FuturesUnordered::from_iter(self.channel.pool.with_each_other_server().map(ask));
        let mut led = pin!(answers.filter_map(std::future::ready));
        let found = tokio::time::timeout(SURVEY_TIMEOUT, led.next()).await.ok().flatten();
        found.inspect(|pool| self.channel.pool.switch_to(pool)).is_some()
    }

    pub fn cluster(&self) -> ClusterClient {
        let client = ClusterClient::new(self.channel.clone());
        client.max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES)
    }

    pub fn images(&self) -> ImageClient {
        ImageClient::new(self.channel.clone())
    }

    /// Returns a client for the rules by which CI jobs and people log in.
    pub fn oidc(&self) -> OidcClient<RetryChannel> {
        OidcClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Returns a client for logins, which need no credentials.
    pub fn login(&self) -> LoginClient {
        LoginClient::new(self.channel.clone())
    }

    /// Returns a client for the receivers of notifications.
    pub fn notifications(&self) -> NotificationsClient<RetryChannel> {
        NotificationsClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Returns a client for Prometheus metrics.
    pub fn metrics(&self) -> MetricsClient<RetryChannel> {
        MetricsClient::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

impl Deref for Client {
    type Target = ControlClient<RetryChannel>;

    fn deref(&self) -> &Self::Target {
        &self.control
    }
}

impl DerefMut for Client {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.control
    }
}

/// Connects without credentials, for a host that joins the cluster.
pub async fn join_client(
    cluster: ClusterId,
    pin: Pin,
    addresses: &[String],
    on_wait: OnWait,
) -> Result<JoinClient<RetryChannel>, Error> {
    let pool = tls_pool(cluster, pin, addresses)?;
    let help = "use the address and port in a server's --advertise, and check the firewalls in between";
    pool.channel().await.map_err(|unreachable| unreachable.into_error("the cluster").help(help))?;
    Ok(JoinClient::new(RetryChannel::new(pool, on_wait)))
}

/// Connects without credentials, for a CI job or a person that logs in. `selected_by` names the source of the locator.
pub async fn login_client(
    locator: &Locator,
    selected_by: &str,
    on_wait: OnWait,
) -> Result<LoginClient, Error> {
    let pool = tls_pool(locator.cluster, locator.pin, &locator.addresses)?;
    let help = format!("check the firewalls in between, and compare {selected_by} with `wharf oidc cluster`");
    let connected = connect_while_starting(&pool, None, on_wait).await;
    connected.map_err(|unreachable| unreachable.into_error(selected_by).help(help))?;
    Ok(LoginClient::new(RetryChannel::new(pool, on_wait)))
}

/// The time for which the other servers are asked for a leader. Those without power never answer.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time that a server takes from its start until it listens.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The shorter wait on a host with no sign that a server was ever started there.
const STARTUP_TIMEOUT_WITHOUT_SERVER: Duration = Duration::from_secs(1);
/// Shorter waits are not reported to the user.
const REPORT_WAITS_AFTER: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Connects, and retries while a server may be starting.
async fn connect_while_starting(
    pool: &ServerPool,
    socket: Option<&Path>,
    on_wait: OnWait,
) -> Result<(), Unreachable> {
    let began = Instant::now();
    let mut is_reported = false;
    loop {
        let Err(unreachable) = pool.channel().await else { return Ok(()) };
        let timeout = unreachable.tried.iter().map(|error| startup_timeout(error, socket)).max();
        if began.elapsed() >= timeout.unwrap_or_default() {
            return Err(unreachable);
        }
        if began.elapsed() > REPORT_WAITS_AFTER && !is_reported {
            on_wait(&format!("waiting up to {} s: {unreachable}", STARTUP_TIMEOUT.as_secs()));
            is_reported = true;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Zero if the error does not come from a host on which no server listens.
fn startup_timeout(error: &DialError, socket: Option<&Path>) -> Duration {
    // The first server on a host creates the folder of its socket.
    let had_server = socket.is_none_or(|socket| socket.parent().is_some_and(Path::exists));
    match io_error(error).map(io::Error::kind) {
        Some(ErrorKind::ConnectionRefused | ErrorKind::NotFound) if had_server => STARTUP_TIMEOUT,
        Some(ErrorKind::ConnectionRefused | ErrorKind::NotFound) => STARTUP_TIMEOUT_WITHOUT_SERVER,
        Some(_) | None => Duration::ZERO,
    }
}

pub(crate) fn authorization(token: &AccessTokenText) -> Result<HeaderValue, Error> {
    let text = Zeroizing::new(format!("Bearer {}", *token.bearer()));
    let value = HeaderValue::try_from(text.as_str());
    let mut value = value.map_err(|error| Error::new("the access token cannot be sent").caused_by(error))?;
    value.set_sensitive(true);
    Ok(value)
}

pub(crate) fn tls_pool(cluster: ClusterId, pin: Pin, addresses: &[String]) -> Result<ServerPool, Error> {
    let trust = ServerTrust::Pin(cluster, pin);
    let config = client_config(ClientAuth::NoCertificate, trust, Arc::new(DefaultTimeProvider));
    let config = Arc::new(config.map_err(|error| Error::new("TLS cannot be set up").caused_by(error))?);
    let name = any_server_name(cluster);
    let endpoint = |address: &String| ServerEndpoint::Tls {
        address: address.clone(),
        name: name.clone(),
        config: config.clone(),
    };
    Ok(ServerPool::new(addresses.iter().map(endpoint).collect()))
}

fn explain_unreachable(socket: &Path, unreachable: Unreachable) -> Error {
    const HELP: &str = "create a cluster with `wharf host add root@HOST`, or a local one with `wharf dev`. For one that \
                        exists, use `wharf context add` or --socket; a CI job needs a value in WHARF_TOKEN or \
                        WHARF_CLUSTER";
    let failure = Error::new(format!("no server answers at {}", socket.display()));
    let Some(error) = unreachable.tried.first() else { return failure.help(HELP) };
    let Some(io) = io_error(error) else {
        return failure.because(root_cause(error)).help(HELP);
    };
    match io.kind() {
        ErrorKind::NotFound => failure.because("the socket does not exist").help(HELP),
        ErrorKind::ConnectionRefused => {
            failure.because("the server that created the socket is not running").help(HELP)
        }
        ErrorKind::PermissionDenied if !rustix::process::geteuid().is_root() => failure
            .because("only root can access the socket")
            .help("use sudo, name another socket with --socket, or use an access token: `wharf context add`"),
        _ => failure.because(io.to_string()).help(HELP),
    }
}

/// Returns the first I/O error in the chain of causes.
fn io_error(error: &DialError) -> Option<&io::Error> {
    let first: &(dyn StdError + 'static) = error.source.as_ref();
    std::iter::successors(Some(first), |error| (*error).source()).find_map(|error| error.downcast_ref())
}
