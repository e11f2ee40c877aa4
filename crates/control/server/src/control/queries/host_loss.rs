//! The prediction of what the loss of each host would cost.

use manager::host_loss::{self, Cost, Facts, Host};
use model::{MemberId, listing::first_few};
use problems::LOST_AFTER;
use proto::v1::{self, forecast_loss_response as wire};
use tonic::Status;

use crate::{access::Authorized, control::Control, grpc_errors::not_found};

impl Control {
    pub(crate) async fn do_forecast_loss(
        &self,
        asked: Authorized<v1::ForecastLossRequest>,
    ) -> Result<v1::ForecastLossResponse, Status> {
        let view = self.view_with_agents(|_, _| true).await?;
        let mut hosts = host_loss::hosts(&view.state);
        if let Some(unknown) =
            asked.hosts.iter().find(|name| !hosts.iter().any(|it| it.name.as_str() == *name))
        {
            let known = first_few(hosts.iter().map(|host| &host.name), 5);
            return Err(not_found(format!("there is no host {unknown}; the cluster has {known}")));
        }
        hosts.retain(|host| asked.hosts.is_empty() || asked.hosts.iter().any(|it| it == host.name.as_str()));
        let contacts = self.event_loop.contacts();
        let is_silent = |id: &MemberId| {
            Some(*id) != self.own && contacts.silence_of(id.0).as_millis() >= LOST_AFTER.0.into()
        };
        let silent = view.state.members().map(|member| member.id).filter(is_silent).collect();
        let (cluster, wall) = (view.clock.cluster_time(crate::clock::now()), crate::clock::wall());
        let facts = Facts { now: data_planner::Now { cluster, wall }, silent };
        let predict = move |host: Host| wire::Host {
            name: host.name.to_string(),
            costs: host_loss::costs(&view, &facts, &host).into_iter().map(to_wire).collect(),
        };
        // The scheduler runs once for each host.
        let hosts = tokio::task::spawn_blocking(|| hosts.into_iter().map(predict).collect()).await;
        Ok(v1::ForecastLossResponse { hosts: hosts.map_err(|error| Status::internal(error.to_string()))? })
    }
}

fn to_wire(cost: Cost) -> wire::Cost {
    let Cost { kind, weight, name, cause, backup_age, text, remedy } = cost;
    let (kind, severity) = (kind.to_owned(), weight.as_str().to_owned());
    let (cause, backup_age_ms) = (cause.map(|key| key.to_string()), backup_age.map(|age| age.0));
    wire::Cost { kind, severity, name, cause, backup_age_ms, text, remedy }
}
