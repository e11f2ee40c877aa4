//! Commands in containers: selects a replica, opens a relay to its node, and copies input and output.

use std::{sync::Arc, time::Duration};

use manager::{Request, RunRequest, View};
use model::{AccessRole, FeatureLevel, Name, NodeId, Phase, Replica, ReplicaId, RunNumber, ServiceKey};
use proto::v1::{self, relay_frame::Frame};
use store::TrustChange;
use supervision::contain;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Control, Outbound, chosen::Chosen};
use crate::{
    access::Authorized,
    agents::relay::Relay,
    grpc_errors::{invalid, refuse},
};

const QUEUE: usize = 256;

/// The time in which a node reports the end of a run whose client has disconnected.
const ABANDONED_RUN_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The node has ended the stream.
    ByNode,
    /// The client has disconnected.
    Abandoned,
}

impl Control {
    pub(super) async fn do_exec(
        &self,
        first: Authorized<v1::ExecInput>,
        input: Streaming<v1::ExecInput>,
    ) -> Result<Outbound<v1::ExecOutput>, Status> {
        let needs_restriction = first.requester().binding.role == AccessRole::Ci;
        let binding = first.binding().clone();
        let first = first.into_inner();
        let no_start = || invalid("a command begins with start");
        let start = proto::exec::start(&first).ok_or_else(no_start)?;
        let chosen = Chosen::read(&start.namespace, &start.service, start.replica.as_ref())?;
        if start.attach && (chosen.replica_id().is_none() || start.container.is_some()) {
            return Err(invalid("an attached command names the id of its replica, and no container"));
        }
        let view = self.view_with_agents(|view, node| chosen.is_on(view, node)).await?;
        chosen.check(&view)?;
        super::grants::check(&view.state, &binding, |check| check.service(chosen.key()))?;
        let (replica, node) = self.select_replica(&chosen, &view)?;
        let attached = view.state.replica(replica).and_then(|replica| replica.run).filter(|_| start.attach);
        let wanted = first.input.and_then(|first| v1::open::NodeExec::of(replica.0, first));
        let wanted = v1::open::NodeExec { needs_restriction, ..wanted.ok_or_else(no_start)? };
        if needs_restriction {
            self.restrict_for(&chosen.key().namespace, node, &view).await?;
        }
        let relay = self.relays.open(node, v1::open::Request::Exec(wanted)).await?;
        let (to_user, outbound) = mpsc::channel(QUEUE);
        let control = self.clone();
        tokio::spawn(contain(async move {
            let is_abandoned = pump(relay, input, to_user).await == End::Abandoned;
            if let Some(run) = attached.filter(|_| is_abandoned) {
                control.cancel_abandoned(chosen.key().clone(), run).await;
            }
        }));
        Ok(Box::pin(ReceiverStream::new(outbound)))
    }

    /// Restricts a namespace before the role `ci` starts a process in it. The node waits until it has the restriction.
    async fn restrict_for(&self, namespace: &Name, node: NodeId, view: &View) -> Result<(), Status> {
        if view.observed.node(node).is_none_or(|report| report.level < FeatureLevel::RESTRICTED_NAMESPACES) {
            let node = view.state.node_name(node);
            let message = format!("the agent of node {node} is too old to restrict the role ci; upgrade it");
            return Err(refuse(v1::Reason::NodesTooOld, message));
        }
        if !view.state.is_used_by_ci(namespace) {
            self.request(Request::Trust(TrustChange::Restrict {
                namespace: namespace.clone(),
                service: None,
            }))
            .await?;
        }
        Ok(())
    }

    /// Cancels a run whose client is gone, unless its node ends it first. The node cannot see the end of the stream
    /// behind input that the command does not read.
    async fn cancel_abandoned(&self, service: ServiceKey, run: RunNumber) {
        sleep(ABANDONED_RUN_DELAY).await;
        let request = RunRequest::Cancel { run: Some(run) };
        if let Err(status) = self.request(Request::Run { service, request }).await {
            tracing::debug!(%status, "a run without a client was not cancelled");
        }
    }

    /// The running replica on a connected node that comes first: ready replicas before others, then by slot.
    fn select_replica(&self, chosen: &Chosen, view: &View) -> Result<(ReplicaId, NodeId), Status> {
        let running = |replica: &Arc<Replica>| {
            let seen = view
                .observed
                .replica(replica.id)
                .filter(|seen| seen.phase == Phase::Running && !seen.instruction.halts())?;
            Some((seen.ready_since.is_none(), replica.id, replica.node?))
        };
        let mut running: Vec<_> = chosen.existing(view).into_iter().filter_map(running).collect();
        running.sort_by_key(|(is_unready, ..)| *is_unready);
        let reachable = running.iter().find(|(_, _, node)| self.relays.session_of(*node).is_some());
        match (reachable, running.first()) {
            (Some((_, replica, node)), _) => Ok((*replica, *node)),
            (None, Some(_)) => {
                let message =
                    format!("no node that runs {chosen} is connected; `wharf get nodes` says since when");
                Err(refuse(v1::Reason::NodeSilent, message))
            }
            (None, None) => {
                let halt = view.state.service(&chosen.service).and_then(|service| service.halt());
                let message =
                    format!("{chosen} is {}; see `wharf describe`", halt.unwrap_or("not running anywhere"));
                Err(refuse(v1::Reason::NotRunning, message))
            }
        }
    }
}

/// Copies both directions until the command exits or one side disconnects. Dropping the relay ends the command.
async fn pump(
    mut relay: Relay,
    mut input: Streaming<v1::ExecInput>,
    to_user: mpsc::Sender<Result<v1::ExecOutput, Status>>,
) -> End {
    let to_agent = relay.sender();
    let inward = async move {
        while let Ok(Some(message)) = input.message().await {
            if to_agent.send(Frame::ExecInput(message)).await.is_err() {
                break;
            }
        }
        // The input has ended, or the agent accepts no more of it. The command may still send output.
        std::future::pending().await
    };
    let outward = async {
        loop {
            let item = match relay.next().await {
                Ok(Some(Frame::ExecOutput(output))) => Ok(output),
                Ok(Some(_)) => continue,
                Ok(None) => return End::ByNode,
                Err(status) => Err(status),
            };
            let failed = item.is_err();
            if to_user.send(item).await.is_err() {
                return End::Abandoned;
            }
            if failed {
                return End::ByNode;
            }
        }
    };
    tokio::select! {
        end = inward => end,
        end = outward => end,
        () = to_user.closed() => End::Abandoned,
    }
}
