//! The network between the simulated hosts. It is one more network of crate `network`, in which each host is a sandbox.
//!
//! Like all sandboxes, hosts have access to other networks through this machine, reserved addresses, and names by
//! which the next run finds them even after a crash. All runs share one state folder, because only one `wharf dev` can
//! run at a time.

use std::{
    fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use cli::{Failure, OrFail as _, Progress, Step};
use network::{Config, Network, Subnet};

use super::bootstrap;
use crate::process_lock::ProcessLock;

const NETWORK_NAME: &str = "wharfdev";
const STATE_DIR: &str = "/run/wharf/hosts";
/// The offset of host addresses in the subnet: `host-1` has the address 11. The first address belongs to this machine.
const HOST_OFFSET: u8 = 10;
/// How long agents of an earlier run may take to stop their containers.
const AGENT_EXIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The subnets that are tried, with 254 addresses each.
fn candidates() -> impl Iterator<Item = Subnet> {
    (77..=99).filter_map(|number| Subnet::containing(Ipv4Addr::new(10, number, 0, 0), 24))
}

/// Opens the network of the cluster in `data`. An existing cluster keeps its subnet, because its servers are known by
/// their addresses. A new cluster gets a subnet that this machine does not use.
pub fn open(data: &Path) -> Result<(Network, Subnet), Failure> {
    let (lan, subnet) = open_network(data)?;
    // The hosts reach each other through this machine, whose other firewalls may drop forwarded packets.
    for chain in lan.blocking_chains().map_err(unusable)? {
        lan.open_chain(&chain).or_fail("the hosts of the cluster cannot reach each other")?;
    }
    Ok((lan, subnet))
}

fn open_network(data: &Path) -> Result<(Network, Subnet), Failure> {
    let remembered = data.join("subnet");
    match fs::read_to_string(&remembered) {
        Ok(text) => {
            let subnet = text.trim().parse();
            let subnet: Subnet = subnet.or_fail(format!("{} is damaged", remembered.display()))?;
            let lan = Network::open(config(subnet)).map_err(|error| {
                let help = "create a new cluster with other addresses: --fresh";
                unusable(error)
                    .because(format!("the hosts in {} have addresses in {subnet}", data.display()))
                    .help(help)
            })?;
            Ok((lan, subnet))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (lan, subnet) = open_free()?;
            let write = || {
                fs::create_dir_all(data)?;
                fs::write(&remembered, format!("{subnet}\n"))
            };
            write().or_cannot("write", &remembered)?;
            Ok((lan, subnet))
        }
        Err(error) => Err(Failure::new(format!("cannot read {}", remembered.display())).caused_by(error)),
    }
}

fn open_free() -> Result<(Network, Subnet), Failure> {
    let mut taken = Failure::new("no free subnet for the hosts");
    for subnet in candidates() {
        match Network::open(config(subnet)) {
            Ok(lan) => return Ok((lan, subnet)),
            Err(error @ network::Error::Overlap { .. }) => taken = taken.because(error.to_string()),
            Err(error) => return Err(unusable(error)),
        }
    }
    Err(taken)
}

fn config(subnet: Subnet) -> Config {
    Config::new(NETWORK_NAME, subnet, STATE_DIR)
}

pub fn address(subnet: Subnet, host: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits() | u32::from(HOST_OFFSET + host))
}

/// Removes hosts of an earlier run that are not part of this cluster.
pub fn remove_others(lan: &Network, wanted: &[(String, Ipv4Addr)]) -> Result<(), Failure> {
    for host in lan.sandboxes().map_err(unusable)? {
        if !wanted.contains(&host) {
            lan.remove_sandbox(&host.0).map_err(unusable)?;
        }
    }
    Ok(())
}

/// Connects a host and returns its network namespace.
pub fn connect(lan: &Network, name: &str, address: Ipv4Addr) -> Result<PathBuf, Failure> {
    Ok(lan.create_sandbox(name, address).map_err(unusable)?.netns)
}

pub fn remove(lan: &Network) -> Result<(), Failure> {
    lan.close_chains().map_err(unusable)?;
    lan.teardown().or_fail("the hosts cannot be removed")
}

/// Removes the hosts that a killed run has left.
pub fn remove_earlier() -> Result<(), Failure> {
    if Path::new(STATE_DIR).exists() { remove(&open_free()?.0) } else { Ok(()) }
}

/// Waits for agents of an earlier run, which stop their containers after `wharf dev` was killed or did not wait for
/// them.
pub async fn wait_for_earlier() -> Result<(), Failure> {
    let failed = |error| Failure::new("cannot inspect the hosts of an earlier run").caused_by(error);
    let began = Instant::now();
    let mut progress = Progress::new();
    let headline = "waiting for agents of an earlier run, which are stopping their containers".to_owned();
    for (name, netns) in network::pinned_sandboxes(Path::new(STATE_DIR)).map_err(failed)? {
        let lock = ProcessLock::agent(&bootstrap::prefix(&name));
        while network::call_in_namespace(&netns, || ProcessLock::try_acquire(&lock))
            .map_err(failed)?
            .map_err(failed)?
            .is_none()
        {
            if began.elapsed() > AGENT_EXIT_TIMEOUT {
                return Err(Failure::new(format!("an agent of an earlier run is still running on {name}"))
                    .help(format!("find its process with `nsenter --net={} ss -lxp`", netns.display())));
            }
            progress.show("wharf", &Step { headline: headline.clone(), detail: None });
            tokio::time::sleep(Progress::TICK).await;
        }
    }
    Ok(())
}

fn unusable(error: network::Error) -> Failure {
    Failure::new("cannot create the network of the hosts").caused_by(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_addresses_end_with_the_host_number() {
        let subnet = candidates().next().expect("a candidate");
        assert_eq!(address(subnet, 1).to_string(), "10.77.0.11");
        assert!((1..=9).all(|host| subnet.is_usable(address(subnet, host))));
    }
}
