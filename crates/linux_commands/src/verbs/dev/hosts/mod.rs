//! The simulated hosts of `wharf dev --nodes`. Each host is a network namespace with its own address and host name.
//!
//! The daemons on them are started as on real hosts: the first server creates a cluster, and all others join it with
//! tokens and TLS ([`bootstrap`]). Options keep their data, sockets and control groups apart. The user IDs of their
//! containers cannot collide: they are derived from the lower 16 bits of replica addresses, which differ between the
//! subnets of the nodes. The hosts share the kernel, mounts and processes of this machine, so tests that need separate
//! ones use virtual machines. Start at [`Hosts::open`].

mod bootstrap;
pub mod entrance;
mod lan;

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use cli::{Failure, OrFail as _, args::Global, report};
use network::Network;

use super::program::ProcessHost;
use crate::membership::trust_dir;

pub use self::lan::{remove_earlier, wait_for_earlier};

/// The subfolder for the data of the hosts. The rest of the data folder belongs to clusters without `--nodes`.
pub const FOLDER: &str = "hosts";

/// How often the routes of the hosts are checked.
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the number of servers. Three servers tolerate the failure of one. Two tolerate none and have twice the risk,
/// so two hosts have one server.
fn servers_among(hosts: u8) -> u8 {
    if hosts < 3 { 1 } else { 3 }
}

/// The hosts of one cluster, sorted by number.
pub struct Hosts {
    all: Vec<Host>,
    lan: Network,
}

pub struct Host {
    pub name: String,
    pub address: Ipv4Addr,
    /// Whether the host runs a server in addition to its agent.
    has_server: bool,
    process_host: ProcessHost,
    /// The data folder, which replaces the disk of a real host.
    data: PathBuf,
    /// The runtime folder, which replaces `/run/wharf`.
    run: PathBuf,
    /// The socket of its server, accessible from this machine.
    socket: PathBuf,
}

impl Hosts {
    /// Creates the hosts, or adopts those of an earlier run. `data` is the data folder of `wharf dev`.
    pub fn open(global: &Global, data: &Path, count: u8) -> Result<Hosts, Failure> {
        let data = data.join(FOLDER);
        let (lan, subnet) = lan::open(&data)?;
        let addresses = (1..=count).map(|number| (number, lan::address(subnet, number)));
        let wanted: Vec<(String, Ipv4Addr)> =
            addresses.clone().map(|(number, address)| (name(number), address)).collect();
        lan::remove_others(&lan, &wanted)?;
        let all = addresses.map(|(number, address)| {
            let netns = lan::connect(&lan, &name(number), address)?;
            Host::prepare(global, &data, (number, address), netns, servers_among(count))
        });
        Ok(Hosts { all: all.collect::<Result<_, _>>()?, lan })
    }

    pub fn first(&self) -> &Host {
        &self.all[0]
    }

    /// Describes each host in a line.
    pub fn lines(&self) -> Vec<String> {
        let roles = |host: &Host| if host.has_server { "server and agent" } else { "agent" };
        self.all.iter().map(|host| format!("  {}  {}  {}", host.name, host.address, roles(host))).collect()
    }

    /// Restores the routes of a host after its link was down, as the network manager of a real host does. Never ends.
    pub async fn keep_routes(&self) {
        let mut has_failed = false;
        loop {
            tokio::time::sleep(ROUTE_CHECK_INTERVAL).await;
            let restored = self.lan.restore_routes().or_fail("cannot check the routes of the hosts");
            if let (Err(failure), false) = (&restored, has_failed) {
                report(&failure.render());
            }
            has_failed = restored.is_err();
        }
    }

    /// Removes the network of the hosts, but not their data. No process may run on them.
    pub fn remove(self) -> Result<(), Failure> {
        for host in &self.all {
            remove_file(&host.netns_link())?;
        }
        lan::remove(&self.lan)
    }
}

impl Host {
    fn prepare(
        global: &Global,
        data: &Path,
        (number, address): (u8, Ipv4Addr),
        netns: PathBuf,
        servers: u8,
    ) -> Result<Host, Failure> {
        let name = name(number);
        let data = data.join(&name);
        let run = global.socket.parent().unwrap_or(Path::new("/run/wharf")).join(&name);
        for folder in [&data, &run] {
            fs::create_dir_all(folder).or_cannot("make", folder)?;
        }
        let socket = if number == 1 { global.socket.clone() } else { run.join("wharf.sock") };
        // A host that had a server in an earlier run keeps it, because the server is a voter that quorum may depend on.
        let has_server = number <= servers || trust_dir(&data.join("server")).exists();
        let host = Host {
            address,
            has_server,
            data,
            run,
            socket,
            process_host: ProcessHost::Host { name: name.clone(), netns },
            name,
        };
        host.link_netns()?;
        Ok(host)
    }

    /// Returns the path of a link to the network namespace, for use with nsenter(1).
    fn netns_link(&self) -> PathBuf {
        self.data.join("netns")
    }

    fn link_netns(&self) -> Result<(), Failure> {
        let ProcessHost::Host { netns, .. } = &self.process_host else { return Ok(()) };
        let link = self.netns_link();
        remove_file(&link)?;
        std::os::unix::fs::symlink(netns, &link).or_cannot("make", &link)
    }
}

fn name(number: u8) -> String {
    format!("host-{number}")
}

fn remove_file(path: &Path) -> Result<(), Failure> {
    durable_file::remove_if_there(path).or_cannot("remove", path)
}
