//! Decisions of users about the traffic of a service: they promote or abort its rollout, set maintenance mode, and stop
//! or start it.

use std::sync::Arc;

use manager::Request;
use model::Service;
use proto::v1::{self, Reason};
use tonic::Status;

use super::write::read_key;
use crate::{
    access::Authorized,
    control::Control,
    grpc_errors::{invalid, refuse},
};

/// The longest text of a maintenance page. All nodes get it with the directory.
const MAX_MAINTENANCE_BYTES: usize = 4_096;
const MAX_MAINTENANCE_RANGES: usize = 256;

impl Control {
    pub(crate) async fn do_promote(
        &self,
        asked: Authorized<v1::PromoteRequest>,
    ) -> Result<v1::PromoteResponse, Status> {
        let v1::PromoteRequest { service, full } = asked.into_inner();
        let service = self.service_after(Request::Promote { service: read_key(service)?, full }).await?;
        Ok(v1::PromoteResponse { generation: service.rollout.generation.0, revision: service.rollout.to.0 })
    }

    pub(crate) async fn do_abort(
        &self,
        asked: Authorized<v1::AbortRequest>,
    ) -> Result<v1::AbortResponse, Status> {
        let v1::AbortRequest { service, downgrades } = asked.into_inner();
        let (service, downgrades) = (read_key(service)?, downgrades.unwrap_or_default().try_into()?);
        let service = self.service_after(Request::Abort { service, downgrades }).await?;
        Ok(v1::AbortResponse { generation: service.rollout.generation.0, revision: service.revision.0 })
    }

    pub(crate) async fn do_set_maintenance(
        &self,
        asked: Authorized<v1::SetMaintenanceRequest>,
    ) -> Result<v1::SetMaintenanceResponse, Status> {
        let v1::SetMaintenanceRequest { service, text, allow_from } = asked.into_inner();
        let service = read_key(service)?;
        if allow_from.len() > MAX_MAINTENANCE_RANGES {
            return Err(invalid(format!(
                "at most {MAX_MAINTENANCE_RANGES} addresses can pass a maintenance"
            )));
        }
        let wanted = proto::maintenance_from_wire((text, allow_from)).map_err(invalid)?;
        // A maintenance can always be ended, also after the routes were removed.
        if let Some(bytes) = wanted.as_ref().map(|it| it.text.len()) {
            if bytes > MAX_MAINTENANCE_BYTES {
                return Err(invalid(format!(
                    "the maintenance message of {service} has {bytes} bytes, and the limit is {MAX_MAINTENANCE_BYTES}"
                )));
            }
            let view = self.leaders_view().await?;
            if let Some(found) = view.state.service(&service).filter(|found| found.spec.routes.is_empty()) {
                let message = format!(
                    "{} {service} has no routes, and maintenance mode only changes the answers of routes; to stop a \
                     service, use `wharf scale {service} 0`",
                    found.spec.mode.noun()
                );
                return Err(refuse(Reason::Conflict, message));
            }
        }
        self.request(Request::Maintenance { service, wanted }).await?;
        Ok(v1::SetMaintenanceResponse {})
    }

    pub(crate) async fn do_instruct(
        &self,
        asked: Authorized<v1::InstructRequest>,
    ) -> Result<v1::InstructResponse, Status> {
        let v1::InstructRequest { service, instruction } = asked.into_inner();
        let instruction =
            instruction.ok_or_else(|| invalid("the instruction is missing"))?.try_into().map_err(invalid)?;
        let service =
            self.service_after(Request::Instruct { service: read_key(service)?, instruction }).await?;
        Ok(v1::InstructResponse { number: service.instruction.number })
    }

    /// Sends a request about one service, and returns the changed service.
    async fn service_after(&self, request: Request) -> Result<Arc<Service>, Status> {
        let reply = self.request(request).await?;
        let current = reply.services().find_map(|applied| applied.current.clone());
        current.ok_or_else(|| Status::internal("the answer to the request lacks the service"))
    }
}
