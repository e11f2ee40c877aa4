//! Rebalancing: moves replicas so that each service is spread evenly.

use manager::{RebalanceRequest, ReplicaMove, Request, Volumes};
use model::Name;
use proto::v1;
use tonic::Status;

use super::Control;
use crate::{access::Authorized, grpc_errors::invalid};

impl Control {
    /// Answers once the moves have started.
    pub(super) async fn do_rebalance(
        &self,
        asked: Authorized<v1::RebalanceRequest>,
    ) -> Result<v1::RebalanceResponse, Status> {
        let v1::RebalanceRequest { namespace, services, dry_run, volumes } = asked.into_inner();
        let read =
            |text: &str| Name::new(text).map_err(|error| invalid(format!("a name is invalid: {error}")));
        let request = RebalanceRequest {
            namespace: read(&namespace)?,
            services: services.iter().map(|name| read(name)).collect::<Result<_, _>>()?,
            dry_run,
            volumes: if volumes { Volumes::Move } else { Volumes::Stay },
        };
        let reply = self.request(Request::Rebalance(request)).await?;
        Ok(v1::RebalanceResponse { moves: reply.moves.into_iter().map(to_wire).collect() })
    }
}

fn to_wire(one: ReplicaMove) -> v1::rebalance_response::Move {
    let ReplicaMove { service, slot, from_node_name, to_node_name, obstacle } = one;
    let service = Some(v1::ServiceKey::from(&service));
    v1::rebalance_response::Move { service, slot: slot.get(), from_node_name, to_node_name, obstacle }
}
