//! The firewall of a network: nf_tables tables for routed packets and for network policies, each for both versions of IP,
//! and one for the bridge.
//!
//! All changes are nfnetlink batches. A batch takes microseconds, whereas running nft(8) takes milliseconds and
//! requires that program on the host. Start at [`Firewall::publish`]; [`base`] has the static rules.
//!
//! Other programs also write to nf_tables, and some of them flush all tables, for example when a firewall service
//! restarts. The kernel numbers every transaction of the host (its generation). Each of our transactions names the
//! generation it was made for, which detects foreign ones; the next [`Firewall::publish`] then writes everything again,
//! in one transaction.

mod affinity;
mod antispoofing;
mod base;
mod buckets;
mod chains;
mod foreign;
mod hairpins;
mod ipv6;
mod lost_connections;
mod policies;
mod resolver;
mod rule;
pub(crate) mod services;
mod table;
pub(crate) mod tunnel;
mod uapi;
mod virtual_addresses;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Instant,
};

use rustix::io::Errno;

use crate::{
    NewSandboxes,
    config::Names,
    conntrack::lost::ConnectionEnd,
    ip::IpVersion,
    netlink::{
        Error, Protocol as Netlink, Socket,
        message::{Batch, find, read_u32},
    },
    policy::Policies,
};
pub(crate) use base::BaseConfig;
pub(crate) use foreign::blocking;
pub use foreign::{BlockingChain, OpenError};
use policies::AppliedPolicies;
pub use resolver::RESOLVER_PORT;
use services::{Applied, Balanced, Retired, Service, Services};
use table::{Family, Table, header, kind};
use tunnel::VxlanPeers;
use uapi::{attr, msg};

const NFTABLES: u8 = 10; // NFNL_SUBSYS_NFTABLES
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const COMMIT_ATTEMPTS: usize = 20;

/// The tables of one network, and their known contents.
pub(crate) struct Firewall {
    socket: Socket,
    names: Names,
    /// The versions of IP that sandboxes have.
    versions: &'static [IpVersion],
    base_config: BaseConfig,
    /// The kernel's generation after our last transaction.
    generation: u32,
    /// Another program committed a transaction after ours.
    foreign_change: bool,
    /// The services that the kernel has; `None` before the first publication and after a failed one.
    applied: Option<Applied>,
    retired: Retired,
    publications: usize,
    policies: AppliedPolicies,
    /// The bridge ports of sandboxes and their addresses.
    allowed_ports: BTreeMap<String, Ipv4Addr>,
    /// `false` on a kernel without nf_tables for bridges.
    has_antispoofing: bool,
    /// Whether the kernel can choose a backend by the client's address. `None` until a service needs it.
    supports_affinity: Option<bool>,
}

/// The effect of a publication. `opened` are the services that have backends now and, as far as known, had none
/// before, in one of the versions of IP. `reduced` are those that lost a backend.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Publication {
    Nothing,
    Changed {
        reduced: Vec<Service>,
        opened: Vec<Service>,
    },
    /// Everything was written, because the previous state was unknown.
    Rewritten {
        opened: Vec<Service>,
    },
}

impl Firewall {
    /// Writes the static rules. Services that an earlier process published keep working.
    ///
    /// `versions` are those that sandboxes should have. [`Firewall::versions`] returns those that the kernel can filter.
    pub(crate) fn open(
        names: &Names,
        versions: &'static [IpVersion],
        base_config: BaseConfig,
        allowed_ports: BTreeMap<String, Ipv4Addr>,
    ) -> Result<Firewall, Error> {
        let mut firewall = Firewall {
            socket: Socket::open(Netlink::Netfilter)?,
            names: names.clone(),
            versions: &[IpVersion::V4],
            base_config,
            generation: 0,
            foreign_change: false,
            applied: None,
            retired: Retired::default(),
            publications: 0,
            policies: AppliedPolicies::default(),
            allowed_ports,
            has_antispoofing: true,
            supports_affinity: None,
        };
        firewall.generation = generation(&mut firewall.socket)?;
        let static_rules = firewall.static_rules(names);
        match firewall.commit(static_rules.batch) {
            Err(error) if error.refusal() == Some(Errno::EXIST) => firewall.replace_outdated()?,
            other => other?,
        }
        firewall.write_policy_rules(IpVersion::V4)?;
        if versions.contains(&IpVersion::V6) {
            match firewall.commit(firewall.ipv6_rules(names).batch) {
                Err(error) if is_unsupported(&error) || error.refusal() == Some(Errno::NOENT) => {
                    tracing::warn!(%error, "replicas have no IPv6 addresses: this kernel cannot filter them");
                }
                other => {
                    other?;
                    firewall.open_ipv6_policies()?;
                    firewall.versions = versions;
                }
            }
        }
        firewall.write_antispoofing()?;
        firewall.foreign_change = false;
        Ok(firewall)
    }

    pub(crate) fn versions(&self) -> &'static [IpVersion] {
        self.versions
    }

    fn has_ipv6(&self) -> bool {
        self.versions.contains(&IpVersion::V6)
    }

    fn write_policy_rules(&mut self, version: IpVersion) -> Result<(), Error> {
        let names = self.names.clone();
        match self.commit(policies::static_rules(&names, version).batch) {
            // Another version wrote the table. It stays in force until the first policies replace it.
            Err(error) if error.refusal() == Some(Errno::EXIST) => Ok(()),
            other => other,
        }
    }

    /// Creates the table of policies for IPv6. Sandboxes of a version without it are closed until the first policies.
    fn open_ipv6_policies(&mut self) -> Result<(), Error> {
        let names = self.names.clone();
        let chains = chains::list(&mut self.socket, Family::Ipv6)?;
        let exists = chains.iter().any(|chain| chain.table == names.policy_table);
        self.write_policy_rules(IpVersion::V6)?;
        if exists || self.base_config.new_sandboxes == NewSandboxes::Open {
            return Ok(());
        }
        let mut batch = Batch::new();
        for sandbox in self.allowed_ports.values() {
            batch.append(policies::add_undecided(&names, IpVersion::V6, *sandbox).batch);
        }
        self.commit(batch)
    }

    fn static_rules<'a>(&self, names: &'a Names) -> Table<'a> {
        let sandboxes = self.allowed_ports.values().copied();
        let mut table = base::static_rules(names, &self.base_config, sandboxes);
        if self.has_ipv6() {
            table.batch.append(self.ipv6_rules(names).batch);
        }
        table
    }

    fn ipv6_rules<'a>(&self, names: &'a Names) -> Table<'a> {
        ipv6::static_rules(names, &self.base_config, self.allowed_ports.values().copied())
    }

    /// Collects the messages for the tables of each version of IP.
    fn of_versions<'a>(&self, write: impl Fn(IpVersion) -> Table<'a>) -> Batch {
        let mut batch = Batch::new();
        self.versions.iter().for_each(|version| batch.append(write(*version).batch));
        batch
    }

    /// Replaces a table that an older version wrote with different set types, including its services.
    fn replace_outdated(&mut self) -> Result<(), Error> {
        tracing::warn!(table = self.names.table, "the firewall table has another layout and is replaced");
        let names = self.names.clone();
        let mut table = Table::new(&names.table, Family::Ipv4);
        table.delete();
        let mut batch = table.batch;
        batch.append(self.static_rules(&names).batch);
        self.commit(batch)
    }

    fn write_antispoofing(&mut self) -> Result<(), Error> {
        if !self.has_antispoofing {
            return Ok(());
        }
        let names = self.names.clone();
        let table = antispoofing::table(&names, &self.allowed_ports);
        match self.commit(table.batch) {
            Err(error) if is_unsupported(&error) => {
                tracing::warn!(
                    "this kernel has no nf_tables for bridges: replicas granted raw sockets can spoof"
                );
                self.has_antispoofing = false;
                Ok(())
            }
            other => other,
        }
    }

    /// Enforces exactly these policies, atomically. Returns whether connections may exist that they refuse.
    pub(crate) fn restrict(&mut self, new: &Policies) -> Result<bool, Error> {
        self.check_generation()?;
        let undecided: BTreeSet<Ipv4Addr> = match self.base_config.new_sandboxes {
            NewSandboxes::Open => BTreeSet::new(),
            NewSandboxes::Closed => {
                let sandboxes = self.allowed_ports.values().copied();
                sandboxes.filter(|sandbox| !new.decide_about(*sandbox)).collect()
            }
        };
        let known = self.policies.policies.take().filter(|_| !self.policies.is_damaged);
        let before = std::mem::replace(&mut self.policies.undecided, undecided);
        if let Some(old) = known {
            let names = self.names.clone();
            let after = (new, &self.policies.undecided);
            let changes =
                self.of_versions(|version| policies::changes(&names, version, (&old, &before), after));
            match self.commit(changes) {
                Ok(()) => {
                    let rules = |policies: &Policies| -> Vec<_> {
                        policies
                            .policies
                            .iter()
                            .map(|(name, policy)| (name.clone(), policy.rules.clone()))
                            .collect()
                    };
                    let has_new_rules = rules(&old) != rules(new);
                    self.policies.policies = Some(new.clone());
                    return Ok(has_new_rules);
                }
                Err(error) => {
                    tracing::warn!(%error, "the change of policies was refused, writing all of them")
                }
            }
        }
        self.policies.policies = Some(new.clone());
        self.policies.is_damaged = true;
        self.repair_policies().map(|()| true)
    }

    /// Writes the whole table of policies if another program may have changed it.
    fn repair_policies(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.policies.is_damaged) {
            return Ok(());
        }
        let names = self.names.clone();
        let none = Policies::default();
        let policies = self.policies.policies.as_ref().unwrap_or(&none);
        let undecided = &self.policies.undecided;
        let tables = self.of_versions(|version| policies::replacement(&names, version, policies, undecided));
        let written = self.commit(tables);
        self.policies.is_damaged |= written.is_err();
        written
    }

    /// Notes whether another program has committed a transaction since our last one.
    fn check_generation(&mut self) -> Result<(), Error> {
        if generation(&mut self.socket)? != self.generation {
            (self.foreign_change, self.policies.is_damaged) = (true, true);
        }
        Ok(())
    }

    /// Publishes exactly these services, atomically.
    pub(crate) fn publish(&mut self, services: Services) -> Result<Publication, Error> {
        self.check_generation()?;
        let mut services = self.with_supported_affinity(services)?;
        if !self.has_ipv6() {
            services.retain(|service, _| !matches!(service, Service::Address(IpVersion::V6, _)));
            services.values_mut().for_each(|balanced| balanced.accepts_ipv6 = false);
        }
        let was_open = |service: &Service, balanced: &Balanced| {
            let chain = self.applied.as_ref().and_then(|applied| applied.chains.get(service));
            chain.is_some_and(|chain| chain.versions.len() >= service.versions(balanced).len())
        };
        let has_backends = services.iter().filter(|(_, balanced)| !balanced.backends.is_empty());
        let opened = has_backends.filter(|(service, balanced)| !was_open(service, balanced));
        let opened = opened.map(|(service, _)| *service).collect();
        let applied = match self.applied.take() {
            Some(applied) if !self.foreign_change => applied,
            _ => return self.publish_all(services, opened),
        };
        let changed = services::changed(&applied.services, &services);
        if changed.is_empty() {
            self.applied = Some(applied);
            return Ok(Publication::Nothing);
        }
        let reduced = services::reduced(&applied.services, &services);
        match self.publish_changes(applied, &services, &changed) {
            Ok(()) => Ok(Publication::Changed { reduced, opened }),
            // Another program changed the table. Writing all services does not depend on its contents.
            Err(error) => {
                tracing::warn!(%error, "the change of services was refused, writing all of them");
                self.publish_all(services, opened)
            }
        }
    }

    fn publish_changes(
        &mut self,
        applied: Applied,
        new: &Services,
        changed: &[Service],
    ) -> Result<(), Error> {
        let (names, now) = (self.names.clone(), Instant::now());
        let mut first = Table::new(&names.table, Family::Ipv4);
        let resting = self.retired.write_deletions(&mut first, now);
        let (creations, made) =
            services::write_chains(first, changed, new, self.generation, self.publications);
        let mut second = Table::new(&names.table, Family::Ipv4);
        services::write_switch(&mut second, changed, &applied, new, &made);
        self.commit_all(creations)?;
        self.retired = resting;
        self.commit(second.batch)?;

        let mut chains = applied.chains;
        let left = changed.iter().filter_map(|service| chains.remove(service)).collect::<Vec<_>>();
        self.retired.add(now, left);
        chains.extend(made);
        self.applied = Some(Applied { services: new.clone(), chains });
        self.publications += 1;
        Ok(())
    }

    /// Writes all rules and services without relying on the previous state.
    fn publish_all(&mut self, services: Services, opened: Vec<Service>) -> Result<Publication, Error> {
        self.applied = None;
        self.generation = generation(&mut self.socket)?;
        let names = self.names.clone();
        let mut found = chains::of_services(&mut self.socket, &names.table)?;
        // The maps of a version that this host no longer has still refer to their chains.
        found.retain(|chain| chain.versions.iter().all(|version| self.versions.contains(version)));
        let all: Vec<_> = services.keys().copied().collect();
        let first = self.static_rules(&names);
        let (creations, chains) =
            services::write_chains(first, &all, &services, self.generation, self.publications);
        let mut second = Table::new(&names.table, Family::Ipv4);
        services::write_switch_from_unknown(&mut second, self.versions, &services, &chains);
        self.commit_all(creations)?;
        self.commit(second.batch)?;
        self.repair_policies()?;
        self.write_antispoofing()?;
        self.retired = Retired::default();
        self.retired.add(Instant::now(), found);
        self.applied = Some(Applied { services, chains });
        self.publications += 1;
        self.foreign_change = false;
        Ok(Publication::Rewritten { opened })
    }

    /// Whether sandboxes are prevented from using each other's addresses.
    pub(crate) fn has_antispoofing(&self) -> bool {
        self.has_antispoofing
    }

    /// Accepts VXLAN packets from exactly these hosts.
    pub(crate) fn set_peers(&mut self, peers: VxlanPeers) -> Result<(), Error> {
        let Some(tunnel_config) = &mut self.base_config.tunnel_config else { return Ok(()) };
        if tunnel_config.peers.as_ref() == Some(&peers) {
            return Ok(());
        }
        let names = self.names.clone();
        let mut table = Table::new(&names.table, Family::Ipv4);
        tunnel::set_peers(&mut table, &peers);
        tunnel_config.peers = Some(peers);
        // Another program flushed the table: the next publication writes it with these peers.
        ignore_not_found(self.commit(table.batch))
    }

    /// Answers the next packet of each of these ends with a reset.
    pub(crate) fn reset(&mut self, ends: &[ConnectionEnd]) -> Result<(), Error> {
        let names = self.names.clone();
        self.commit(self.of_versions(|version| lost_connections::add(&names, version, ends)))
    }

    /// Allows a port of the bridge to send from this address, also to itself through a service.
    pub(crate) fn allow_port(&mut self, port: &str, address: Ipv4Addr) -> Result<(), Error> {
        self.allowed_ports.insert(port.to_string(), address);
        let names = self.names.clone();
        let mut batch = self.of_versions(|version| {
            let mut table = Table::new(&names.table, version.into());
            hairpins::add(&mut table, [address].into_iter());
            table
        });
        if self.base_config.new_sandboxes == NewSandboxes::Closed {
            self.policies.undecided.insert(address);
            batch.append(self.of_versions(|version| policies::add_undecided(&names, version, address)));
        }
        if self.has_antispoofing {
            batch.append(antispoofing::allow_port(&names, port, address).batch);
        }
        match self.commit(batch) {
            // Another program flushed the tables. Writing these two again includes the port, and the next publication
            // writes the other.
            Err(error) if error.refusal() == Some(Errno::NOENT) => {
                self.policies.is_damaged = true;
                self.repair_policies()?;
                self.write_antispoofing()
            }
            other => other,
        }
    }

    /// Revokes the address of a port; succeeds if it had none.
    pub(crate) fn revoke_port(&mut self, port: &str, address: Ipv4Addr) -> Result<(), Error> {
        self.allowed_ports.remove(port);
        if !self.has_antispoofing {
            return Ok(());
        }
        let names = self.names.clone();
        ignore_not_found(self.commit(antispoofing::revoke_port(&names, port, address).batch))
    }

    /// Deletes all tables; succeeds if they do not exist.
    pub(crate) fn remove(&mut self) -> Result<(), Error> {
        let names = self.names.clone();
        let tables = [
            (&names.table, Family::Ipv4),
            (&names.policy_table, Family::Ipv4),
            (&names.table, Family::Ipv6),
            (&names.policy_table, Family::Ipv6),
            (&names.table, Family::Bridge),
        ];
        for (name, family) in tables {
            let mut table = Table::new(name, family);
            table.delete();
            match self.commit(table.batch) {
                Err(error) if is_unsupported(&error) => {}
                other => ignore_not_found(other)?,
            }
        }
        self.applied = None;
        self.policies = AppliedPolicies::default();
        self.retired = Retired::default();
        self.allowed_ports = BTreeMap::new();
        Ok(())
    }

    /// Deletes the rules of this network in the tables of other programs.
    pub(crate) fn remove_foreign_rules(&mut self) -> Result<(), Error> {
        let foreign = foreign::remove(&mut self.socket, &self.names.table)?;
        ignore_not_found(self.commit(foreign))
    }

    /// Commits each of the tables in its own transaction.
    fn commit_all(&mut self, tables: Vec<Table<'_>>) -> Result<(), Error> {
        tables.into_iter().try_for_each(|table| self.commit(table.batch))
    }

    /// Commits the messages in one transaction: either all of them take effect at once, or none.
    fn commit(&mut self, mut messages: Batch) -> Result<(), Error> {
        if messages.is_empty() {
            return Ok(());
        }
        messages.acknowledge();
        for attempt in 1.. {
            let mut batch = Batch::new();
            // `struct nfgenmsg`: no family, version 0, the subsystem in network byte order.
            let envelope = [0, 0, 0, NFTABLES];
            batch.add("begin a firewall transaction", BATCH_BEGIN, 0, &envelope, |begin| {
                begin.be32(attr::BATCH_GENID, self.generation);
            });
            batch.append(messages.clone());
            batch.add("end a firewall transaction", BATCH_END, 0, &envelope, |_| {});
            match self.socket.execute(&mut batch) {
                Err(error) if is_generation_stale(&error) && attempt < COMMIT_ATTEMPTS => {
                    (self.foreign_change, self.policies.is_damaged) = (true, true);
                    self.generation = generation(&mut self.socket)?;
                }
                Err(error) => return Err(error),
                Ok(()) => {
                    // The kernel skips zero when the counter wraps around.
                    self.generation = self.generation.checked_add(1).unwrap_or(1);
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Returns the number of the kernel's last transaction in this network namespace.
fn generation(socket: &mut Socket) -> Result<u32, Error> {
    let mut batch = Batch::new();
    batch.add("return the firewall's generation", kind(msg::GETGEN), 0, &header(Family::Unspecified), |_| {});
    let mut generation = 0;
    socket.request(&mut batch, |_, body| {
        if let Some(id) = body.get(4..).and_then(|rest| find(rest, &[attr::GEN_ID])).and_then(read_u32) {
            generation = u32::from_be_bytes(id);
        }
    })?;
    Ok(generation)
}

/// Whether another transaction came first: the kernel then answers ERESTART.
fn is_generation_stale(error: &Error) -> bool {
    error.refusal().is_some_and(|errno| errno.raw_os_error() == libc::ERESTART)
}

fn is_unsupported(error: &Error) -> bool {
    matches!(error.refusal(), Some(Errno::OPNOTSUPP | Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT))
}

fn ignore_not_found(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.refusal() == Some(Errno::NOENT) => Ok(()),
        other => other,
    }
}
