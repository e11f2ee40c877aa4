//! Measures the current resource usage of replicas on their nodes, for `wharf top`.

use std::{collections::BTreeSet, time::Duration};

use model::ReplicaId;
use proto::v1::{self, open, relay_frame::Frame};
use tonic::Status;

use crate::{access::Authorized, control::Control};

/// How long nodes may take; a measurement takes a second. Replicas on slower nodes are left out.
const PATIENCE: Duration = Duration::from_secs(4);

impl Control {
    pub(crate) async fn do_measure(
        &self,
        asked: Authorized<v1::MeasureRequest>,
    ) -> Result<v1::MeasureResponse, Status> {
        let view = self.event_loop.view().await?;
        let is_meant = |namespace: &str| {
            asked.namespaces.is_empty() || asked.namespaces.iter().any(|meant| meant == namespace)
        };
        let meant = view.state.replicas().filter(|replica| is_meant(replica.service.namespace.as_str()));
        let meant: BTreeSet<ReplicaId> = meant.map(|replica| replica.id).collect();
        let request = open::Request::Measure(open::Measure {});
        let read = |frame| match frame {
            Frame::Measured(measured) => Some(measured.replicas),
            _ => None,
        };
        let answers = self.relays.request_all(request, PATIENCE, read).await;
        let mut replicas: Vec<v1::ReplicaUse> =
            answers.into_iter().flat_map(|(_, replicas)| replicas).collect();
        replicas.retain(|used| meant.contains(&ReplicaId(used.replica)));
        replicas.sort_by_key(|used| used.replica);
        Ok(v1::MeasureResponse { replicas })
    }
}
