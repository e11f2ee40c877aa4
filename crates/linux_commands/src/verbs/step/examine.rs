//! The facts about this host that plans need.

use std::{
    fs,
    io::ErrorKind,
    net::{TcpListener, UdpSocket},
    path::Path,
    time::Duration,
};

use cli::{
    Failure, OrFail as _, args,
    steps::{Facts, Joined, UPLOADS},
};
use client::display::size;
use model::{
    FeatureLevel, HostRole,
    reserved_ports::{OVERLAY, RESOLVER, SERVERS, UNENCRYPTED_OVERLAY},
};

use super::{firewall, level_hold, runs_installed};
use crate::{
    installation,
    membership::{Membership, trust_dir},
    node_name, services,
    verbs::{
        doctor,
        join::{self, default_data},
    },
};

/// With less, `wharf status` reports a full disk.
const MIN_FREE_BYTES: u64 = 2 << 30;
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn facts(program: &Path, socket: &Path) -> Result<Facts, Failure> {
    let (server, agent) = (joined(HostRole::Server).await?, joined(HostRole::Agent).await?);
    let membership = Membership::read(&default_data(HostRole::Server))?.filter(|_| server.is_some());
    let mut addresses = agent::interface_addresses(args::Agent::PREFIX);
    addresses.sort_by_key(|address| !address.is_private());
    let is_installed =
        fs::read(installation::program()).ok() == Some(fs::read(program).or_cannot("read", program)?);
    let mut facts = Facts {
        name: node_name::choose(
            &default_data(HostRole::Agent),
            membership.as_ref().map(|it| it.name.as_str()),
        )?
        .to_string(),
        boot_id: fs::read_to_string("/proc/sys/kernel/random/boot_id").or_fail("cannot read the boot id")?,
        unix_ms: cli::now().0,
        addresses,
        server_address: membership
            .map_or(dial::ssh::USUAL_SERVER.to_owned(), |it| join::local_address(it.listen)),
        server,
        agent,
        version: version::get().to_owned(),
        committed_at: version::build().committed_at,
        firewall: firewall::active().await,
        has_leader: server.is_some() && has_leader(socket).await,
        has_uploads: Path::new(UPLOADS).exists(),
        is_uninstalled: !installation::program().exists(),
        level: FeatureLevel::NEWEST.0,
        is_current: is_installed && server.iter().chain(&agent).filter_map(|it| it.pid).all(runs_installed),
        upgraded_at: installation::previous_level(),
        has_other_data: server.is_none() && services::main_pid(HostRole::Server).await.is_some()
            || agent.is_none() && services::main_pid(HostRole::Agent).await.is_some(),
        holds_level: level_hold().exists(),
        ..Facts::default()
    };
    facts.is_unused = facts.clusters().next().is_none() && !facts.has_other_data && has_no_data();
    if agent.is_none() {
        check_requirements(&mut facts);
    }
    Ok(facts)
}

async fn joined(role: HostRole) -> Result<Option<Joined>, Failure> {
    let Some(identity) = join::identity(role)? else { return Ok(None) };
    Ok(Some(Joined { cluster: identity.cluster.0, id: identity.node.0, pid: services::main_pid(role).await }))
}

async fn has_leader(socket: &Path) -> bool {
    let ask = async {
        let mut server = cli::at_socket(socket).await.ok()?.cluster();
        server.get_cluster(proto::v1::GetClusterRequest {}).await.ok()?.into_inner().leader
    };
    matches!(tokio::time::timeout(SERVER_TIMEOUT, ask).await, Ok(Some(_)))
}

fn has_no_data() -> bool {
    let of_server = default_data(HostRole::Server);
    server::cluster::bootstrap::is_unused(&of_server, &trust_dir(&of_server))
        && agent::known_node(&default_data(HostRole::Agent)).is_none()
}

fn check_requirements(facts: &mut Facts) {
    let data = Path::new("/var/lib/wharf");
    doctor::examine(data, facts);
    let free = data
        .ancestors()
        .find_map(|folder| rustix::fs::statvfs(folder).ok())
        .map_or(0, |it| it.f_bavail * it.f_frsize);
    let checks = [
        (
            services::has_systemd(),
            "it has no systemd; install wharf by hand: deploy/reference/install.md".to_owned(),
        ),
        (
            !facts.addresses.is_empty(),
            "it has no IPv4 address; give it one in a private network or a VPN".to_owned(),
        ),
        (
            free >= MIN_FREE_BYTES,
            format!(
                "only {} are free for /var/lib/wharf; free {}, or mount a disk there",
                size(free),
                size(MIN_FREE_BYTES)
            ),
        ),
        (
            facts.server.is_some() || has_no_data(),
            "/var/lib/wharf has the data of a single-host cluster; stop it, and move the folder away"
                .to_owned(),
        ),
    ];
    facts.obstacles.extend(checks.into_iter().filter(|(holds, _)| !holds).map(|(_, obstacle)| obstacle));

    let ports = [
        (SERVERS, false),
        (RESOLVER, false),
        (RESOLVER, true),
        (OVERLAY, false),
        (OVERLAY, true),
        (UNENCRYPTED_OVERLAY, true),
        (80, false),
        (443, false),
    ];
    for (port, is_udp) in ports.into_iter().skip(facts.server.is_some().into()) {
        let error = if is_udp {
            UdpSocket::bind(("0.0.0.0", port)).err()
        } else {
            TcpListener::bind(("0.0.0.0", port)).err()
        };
        if error.is_some_and(|error| error.kind() == ErrorKind::AddrInUse) {
            let text = format!("a program uses port {port}; `ss -tulpn` names it");
            match port {
                80 | 443 => {
                    facts.warnings.push(format!("{text}. Routes work on this host once it is stopped"))
                }
                _ => facts.obstacles.push(format!("{text}. Stop it, or give it another port")),
            }
        }
    }
}
