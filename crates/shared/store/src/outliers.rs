//! The replicas that proxies avoid, because they fail while others work.

use imbl::OrdMap;
use model::{Millis, NodeId, ReplicaId, RouteSample, ServiceKey, Timestamp};

use crate::{Observations, State};

/// The time without requests after which the report of a proxy is forgotten.
const LIFETIME: Millis = Millis::from_secs(600);

/// The last report about a service from the proxy of a node, with its time. Healthy services take no memory.
pub(crate) type Outliers = OrdMap<(ServiceKey, NodeId), (Vec<ReplicaId>, Timestamp)>;

impl Observations {
    /// Adds the report of one proxy. Returns whether anything has changed.
    pub fn record_outliers(
        &mut self,
        state: &State,
        now: Timestamp,
        node: NodeId,
        report: &[RouteSample],
    ) -> bool {
        let before = self.outliers.clone();
        self.outliers = before.clone().into_iter().filter(|(_, (_, at))| now.since(*at) < LIFETIME).collect();
        for RouteSample { service, outliers, .. } in report {
            self.outliers.remove(&(service.clone(), node));
            let replicas = Vec::from_iter(outliers.iter().filter_map(|address| {
                let mut ids = state.replicas_of(service).map(|replica| replica.id);
                ids.find(|id| self.replica(*id).is_some_and(|seen| seen.address == Some(*address)))
            }));
            if !replicas.is_empty() {
                self.outliers.insert((service.clone(), node), (replicas, now));
            }
        }
        self.outliers != before
    }

    /// Iterates over the avoided replicas that have not restarted since. Several proxies can name the same one.
    pub fn outliers(&self, now: Timestamp) -> impl Iterator<Item = ReplicaId> {
        let current = self.outliers.values().filter(move |(_, at)| now.since(*at) < LIFETIME);
        current.flat_map(move |(replicas, at)| {
            replicas.iter().copied().filter(move |id| {
                self.replica(*id).and_then(|seen| seen.ready_since).is_some_and(|since| since <= *at)
            })
        })
    }
}
