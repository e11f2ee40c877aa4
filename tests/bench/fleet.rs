//! A load test with one server and a thousand simulated agents in one process, which join with one token and open
//! sessions over TLS.
//!
//! The server is the real program with its data on disk. The agents ([`crate::agent`]) send the same messages as real
//! ones, but run nothing. The test measures joining, opening sessions, starting replicas, and the recovery of all
//! sessions after the server was killed and restarted.
//!
//! Start reading at [`run`].

use std::{
    path::Path,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use dial::{ServerEndpoint, Timeouts, dial};
use proto::v1::{self, control_client::ControlClient, join_client::JoinClient};
use rustls::time_provider::DefaultTimeProvider;
use tests::ProcessCluster;
use tokio::{sync::Semaphore, task::JoinSet, time::sleep};
use tonic::transport::Channel;
use trust::{
    bundle::TrustBundle,
    certificate::NodeCertificate,
    identity::any_server_name,
    key::NodeKey,
    tls::{ClientAuth, Credentials, ServerTrust, client_config},
    token::join::JoinTokenText,
};

use crate::{
    agent::Agent,
    declared,
    memory::{self, Measure},
};

pub(crate) const SERVER: &str = "server1";
const REPLICAS_EACH: usize = 20;
/// The maximum size of a service.
const REPLICAS_OF_A_SERVICE: usize = 10_000;
/// The number of agents that join concurrently.
const JOINING: usize = 32;
const DEADLINE: Duration = Duration::from_secs(300);
/// The pause before the idle server is measured, and the duration of that measurement.
const SETTLE: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeouts of a real agent.
const PATIENCE: Timeouts = Timeouts { connect: Duration::from_secs(5), silence: Duration::from_secs(5) };
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);

pub(crate) fn run(agents: usize) -> Result<(), String> {
    let folder = tempfile::Builder::new().prefix("wharf-bench-").tempdir().expect("a temporary folder");
    let mut cluster = ProcessCluster::servers_in(folder.path(), 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(measure(&mut cluster, agents))
}

async fn measure(cluster: &mut ProcessCluster, agents: usize) -> Result<(), String> {
    show(cluster, "an idle server", None);

    let token = cluster.token("agent", &["--uses", &agents.to_string()]);
    let began = Instant::now();
    let ways = join(&token, &cluster.address(SERVER), agents).await?;
    println!("{agents} agents joined with one token in {:.1?}", began.elapsed());

    let fleet = Fleet::default();
    let began = Instant::now();
    for (node, way) in ways {
        tokio::spawn(fleet.clone().attend(node, way));
    }
    fleet.wait_for_all(agents).await?;
    show(cluster, &format!("{agents} sessions open"), Some(began.elapsed()));

    let (wanted, began) = (agents * REPLICAS_EACH, Instant::now());
    run_replicas(&cluster.socket(SERVER), wanted, REPLICAS_OF_A_SERVICE).await?;
    show(cluster, &format!("{wanted} replicas ready"), Some(began.elapsed()));

    sleep(SETTLE).await;
    let before = processor_time(cluster.pid(SERVER));
    sleep(IDLE).await;
    let used = processor_time(cluster.pid(SERVER)) - before;
    let percent = used.as_secs_f64() / IDLE.as_secs_f64() * 100.0;
    show(cluster, &format!("settled, with heartbeats: {percent:.1}% of one processor"), None);

    cluster.kill(SERVER);
    fleet.wait_for_all(0).await?;
    let began = Instant::now();
    cluster.start(SERVER);
    fleet.wait_for_all(agents).await?;
    let took = began.elapsed();
    let used = processor_time(cluster.pid(SERVER)).as_secs_f64();
    show(
        cluster,
        &format!("after kill -9 and a start: all sessions open again ({used:.1} s of processor time)"),
        Some(took),
    );
    sleep(SETTLE).await;
    show(cluster, "settled again", None);
    Ok(())
}

/// Adds simulated agents to a cluster. They run as long as the current runtime.
pub(crate) async fn add_agents(cluster: &ProcessCluster, agents: usize) -> Result<(), String> {
    let token = cluster.token("agent", &["--uses", &agents.to_string()]);
    let fleet = Fleet::default();
    for (node, way) in join(&token, &cluster.address(SERVER), agents).await? {
        tokio::spawn(fleet.clone().attend(node, way));
    }
    fleet.wait_for_all(agents).await
}

/// Prints a line with the server's current memory usage.
fn show(cluster: &ProcessCluster, what: &str, took: Option<Duration>) {
    let usage = memory::of(cluster.pid(SERVER));
    let mib = |measure| usage.bytes(measure) as f64 / f64::from(1 << 20);
    let took = took.map(|took| format!(" after {took:.1?}")).unwrap_or_default();
    let (resident, proportional) = (mib(Measure::Resident), mib(Measure::Proportional));
    println!("{what}{took}; server resident {resident:.1} MiB, proportional {proportional:.1} MiB");
}

/// Returns the user and system time of a process.
pub(crate) fn processor_time(pid: i32) -> Duration {
    let path = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    // Skips the process name, which may contain spaces. Source: proc_pid_stat(5), fields 14 and 15.
    let fields: Vec<&str> = text.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks: u64 = fields[11..13].iter().filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second())
}

/// Joins all agents. Returns their node ids, and the endpoints with their certificates.
async fn join(token: &str, address: &str, agents: usize) -> Result<Vec<(u64, ServerEndpoint)>, String> {
    let token = Arc::new(JoinTokenText::parse(token).map_err(|error| error.to_string())?);
    let turns = Arc::new(Semaphore::new(JOINING));
    let mut tasks = JoinSet::new();
    for _ in 0..agents {
        let (token, address, turns) = (token.clone(), address.to_owned(), turns.clone());
        tasks.spawn(async move {
            let _turn = turns.acquire_owned().await;
            join_one(&token, address).await
        });
    }
    let mut ways = Vec::new();
    while let Some(joined) = tasks.join_next().await {
        ways.push(joined.expect("a joining agent does not panic").map_err(|error| error.to_string())?);
    }
    Ok(ways)
}

async fn join_one(
    token: &JoinTokenText,
    address: String,
) -> Result<(u64, ServerEndpoint), Box<dyn std::error::Error + Send + Sync>> {
    let cluster = token.token.cluster;
    let clock = Arc::new(DefaultTimeProvider);
    let config =
        client_config(ClientAuth::NoCertificate, ServerTrust::Pin(cluster, token.token.pin), clock.clone())?;
    let way = |config| ServerEndpoint::Tls {
        address: address.clone(),
        name: any_server_name(cluster),
        config: Arc::new(config),
    };
    let key = NodeKey::generate()?;
    let request = v1::JoinRequest {
        token: token.reveal().to_string(),
        role: v1::HostRole::Agent.into(),
        certificate_request: key.request()?.der().to_vec().into(),
        level: model::FeatureLevel::NEWEST.0,
        node_name: None,
        former_certificate: String::new(),
        former_request: Default::default(),
    };
    let answer = JoinClient::new(dial(way(config), PATIENCE).await?).join(request).await?.into_inner();
    let trust = TrustBundle::from_pem(&answer.trust)?;
    let credentials = Credentials::new(key, NodeCertificate::from_pem(&answer.certificate)?)?;
    let config = client_config(ClientAuth::Certificate(&credentials), ServerTrust::Bundle(&trust), clock)?;
    Ok((answer.node, way(config)))
}

/// The state that all agents share.
#[derive(Clone, Debug, Default)]
struct Fleet {
    open: Arc<AtomicUsize>,
    /// The reason why the last session ended or could not be opened.
    last_word: Arc<Mutex<String>>,
}

impl Fleet {
    /// Keeps a session open permanently, like a real agent.
    async fn attend(self, node: u64, way: ServerEndpoint) {
        let mut agent = Agent::new(node);
        let mut pause = RETRY_FIRST;
        loop {
            let is_open = AtomicUsize::new(0);
            let ended = match dial(way.clone(), PATIENCE).await {
                Ok(channel) => {
                    let opened = || {
                        is_open.store(1, Ordering::Relaxed);
                        self.open.fetch_add(1, Ordering::Relaxed);
                    };
                    agent.attend(channel, opened).await.to_string()
                }
                Err(error) => error.to_string(),
            };
            if is_open.load(Ordering::Relaxed) == 1 {
                self.open.fetch_sub(1, Ordering::Relaxed);
                pause = RETRY_FIRST;
            }
            *self.last_word.lock().unwrap_or_else(PoisonError::into_inner) = ended;
            // Adds jitter, so that the agents do not reconnect at the same time.
            let part = (node % 1_000) as u32;
            sleep(pause / 2 + pause / 2 * part / 1_000).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    async fn wait_for_all(&self, wanted: usize) -> Result<(), String> {
        let until = Instant::now() + DEADLINE;
        loop {
            let open = self.open.load(Ordering::Relaxed);
            if open == wanted {
                return Ok(());
            }
            if Instant::now() > until {
                let last = self.last_word.lock().unwrap_or_else(PoisonError::into_inner);
                return Err(format!("{open} of {wanted} sessions are open; the last error was: {last}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Creates enough services of at most `size` replicas for the wanted number, and waits until all are ready.
pub(crate) async fn run_replicas(socket: &Path, wanted: usize, size: usize) -> Result<(), String> {
    let channel: Channel =
        dial(ServerEndpoint::Socket(socket.to_owned()), PATIENCE).await.map_err(|e| e.to_string())?;
    let mut control = ControlClient::new(channel).max_decoding_message_size(usize::MAX);
    for number in 0..wanted.div_ceil(size) {
        let replicas = size.min(wanted - number * size);
        let services = vec![declared::service(&format!("fleet-{number}"), replicas)];
        let request = v1::ApplyRequest { services, brief: true, ..Default::default() };
        control.apply(request).await.map_err(|status| format!("apply: {status}"))?;
    }
    let until = Instant::now() + DEADLINE;
    loop {
        let all = v1::status_request::Services::All(v1::status_request::All {});
        let request = v1::StatusRequest { services: Some(all), ..Default::default() };
        let status = control.status(request).await.map_err(|status| format!("status: {status}"))?;
        let ready: u32 = status.into_inner().services.iter().map(|service| service.ready).sum();
        if ready as usize == wanted {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(format!("{ready} of {wanted} replicas are ready"));
        }
        sleep(Duration::from_secs(1)).await;
    }
}
