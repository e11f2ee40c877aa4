//! Finds the replicas of this node whose stops the leader has decided, and holds back while their requests drain.
//!
//! The node's own entry in the directory then moves them from its replicas to its callers. Only that move counts: the
//! callers also include replicas that wait for their start, and all replicas of a node that returns after being down.

use std::{collections::BTreeSet, net::Ipv4Addr};

use model::DirectoryEntry;

#[derive(Debug, Default)]
pub(super) struct Leaving {
    /// The replicas in the last entry of this session.
    listed: BTreeSet<Ipv4Addr>,
    leaving: BTreeSet<Ipv4Addr>,
}

impl Leaving {
    /// Forgets the entries of the previous session. The node may have been down since.
    pub(super) fn begin_session(&mut self) {
        self.listed.clear();
    }

    /// Notes the node's own entry. Returns the addresses of the leaving replicas if they have changed.
    pub(super) fn update(&mut self, own: &DirectoryEntry) -> Option<BTreeSet<Ipv4Addr>> {
        let callers = own.callers.as_ref()?.iter().map(|caller| caller.address);
        let leaving: BTreeSet<_> = callers
            .filter(|address| self.listed.contains(address) || self.leaving.contains(address))
            .collect();
        self.listed = own.replicas.iter().map(|replica| replica.address).collect();
        (std::mem::replace(&mut self.leaving, leaving.clone()) != leaving).then_some(leaving)
    }
}

#[cfg(test)]
mod tests {
    use model::{ListedCaller, ListedReplica, Name, RevisionNumber, ServiceKey, Slot};

    use super::*;

    fn update(leaving: &mut Leaving, replicas: &[u8], callers: &[u8]) -> Option<Vec<u8>> {
        let name = Name::new("web").unwrap();
        let service = ServiceKey { namespace: name.clone(), name: name.clone() };
        let caller =
            |last: &u8| ListedCaller { service: service.clone(), address: [10, 64, 0, *last].into() };
        let replica = |ListedCaller { service, address }| ListedReplica {
            service,
            slot: Slot::new(1).unwrap(),
            address,
            is_ready: true,
            is_last_resort: false,
            role: Default::default(),
            has_ipv6: false,
            revision: RevisionNumber(1),
        };
        let own = DirectoryEntry {
            name,
            address: Ipv4Addr::LOCALHOST,
            subnet: None,
            endpoints: Some(BTreeSet::new()),
            replicas: replicas.iter().map(caller).map(replica).collect(),
            callers: Some(callers.iter().map(caller).collect()),
            encryption: Default::default(),
            kept: Default::default(),
            other_addresses: Default::default(),
        };
        Some(leaving.update(&own)?.iter().map(|address| address.octets()[3]).collect())
    }

    #[test]
    fn only_replicas_that_become_callers_within_a_session_leave() {
        let mut leaving = Leaving::default();
        assert_eq!(update(&mut leaving, &[2, 3], &[4]), None);
        assert_eq!(update(&mut leaving, &[3], &[2, 4]), Some(vec![2]));
        leaving.begin_session();
        assert_eq!(update(&mut leaving, &[], &[2, 3, 4]), None, "the node is still listed as down");
        assert_eq!(
            update(&mut leaving, &[2, 3], &[4]),
            Some(vec![]),
            "a restored backup has the replica again"
        );
    }
}
