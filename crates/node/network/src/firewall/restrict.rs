//! Keeps the tables of network policies up to date. [`policies`] builds their rules.

use std::{collections::BTreeSet, net::Ipv4Addr};

use rustix::io::Errno;

use super::{Firewall, chains, policies, table::Family};
use crate::{
    NewSandboxes, Policies,
    ip::IpVersion,
    netlink::{Error, message::Batch},
};

impl Firewall {
    pub(super) fn write_policy_rules(&mut self, version: IpVersion) -> Result<(), Error> {
        match self.commit(policies::static_rules(&self.names, version).batch) {
            // Another version wrote the table. It stays in force until the first policies replace it.
            Err(error) if error.refusal() == Some(Errno::EXIST) => Ok(()),
            other => other,
        }
    }

    /// Creates the table of policies for IPv6. Sandboxes of a version without it are closed until the first policies.
    pub(super) fn open_ipv6_policies(&mut self) -> Result<(), Error> {
        let chains = chains::list(&mut self.socket, Family::Ipv6)?;
        let exists = chains.iter().any(|chain| chain.table == self.names.policy_table);
        self.write_policy_rules(IpVersion::V6)?;
        if exists || self.base_config.new_sandboxes == NewSandboxes::Open {
            return Ok(());
        }
        let mut batch = Batch::new();
        for sandbox in self.allowed_ports.values() {
            batch.append(policies::add_undecided(&self.names, IpVersion::V6, *sandbox).batch);
        }
        self.commit(batch)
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
            let after = (new, &self.policies.undecided);
            let changes =
                self.of_versions(|version| policies::changes(&self.names, version, (&old, &before), after));
            match self.commit(changes) {
                Ok(()) => {
                    // A removed policy refuses nothing.
                    let has_new_rules = new.policies.iter().any(|(name, policy)| {
                        old.policies.get(name).is_none_or(|before| before.rules != policy.rules)
                    });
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
        self.repair_policies().map(|()| !new.policies.is_empty())
    }

    /// Writes the whole table of policies if another program may have changed it.
    pub(super) fn repair_policies(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.policies.is_damaged) {
            return Ok(());
        }
        let none = Policies::default();
        let policies = self.policies.policies.as_ref().unwrap_or(&none);
        let undecided = &self.policies.undecided;
        let tables =
            self.of_versions(|version| policies::replacement(&self.names, version, policies, undecided));
        let written = self.commit(tables);
        self.policies.is_damaged |= written.is_err();
        written
    }
}
