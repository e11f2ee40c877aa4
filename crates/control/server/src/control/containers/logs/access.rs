//! Reads the access log of a service from all nodes that run a proxy.
//!
//! The field `container` of each line is the name of its node. A node that cannot be read gets a line that says so, and
//! the other nodes continue. With `follow`, the stream includes nodes that join or return later.

use std::collections::BTreeSet;

use manager::View;
use model::{Name, NodeId, ServiceKey};
use proto::{
    position::LogPosition,
    v1::{self, relay_frame::Frame},
};
use tonic::Status;

use super::{next_view, reader::Reader};
use crate::{
    agents::relay::no_session, control::containers::chosen::Chosen, grpc_errors::invalid, tasks::Subtasks,
};

/// Returns the service of a request for an access log.
pub(super) fn select(request: &v1::LogsRequest, view: &View) -> Result<ServiceKey, Status> {
    let v1::LogsRequest { namespace, service, follow, tail, since_unix_ms, .. } = request.clone();
    let supported = v1::LogsRequest {
        namespace,
        service,
        follow,
        tail,
        since_unix_ms,
        access: true,
        ..Default::default()
    };
    if request.service.is_empty() || *request != supported {
        return Err(invalid(
            "an access log needs exactly one service, and no replica, container or revision",
        ));
    }
    let chosen = Chosen::read(&request.namespace, &request.service, None)?;
    chosen.check(view)?;
    Ok(chosen.key().clone())
}

pub(super) async fn read_all(reader: Reader, service: ServiceKey, mut view: View) -> Result<(), Status> {
    let (mut views, follows) = (reader.views.clone(), reader.request.follow);
    let (mut reading, mut known) = (Subtasks::new(), BTreeSet::new());
    loop {
        for node in view.state.nodes().filter(|node| view.state.routing().settings().runs_on(node)) {
            let (id, name) = (node.info.id, node.info.name.clone());
            if known.insert(id) {
                reading.spawn(NodeLog { reader: reader.clone(), service: service.clone(), id, name }.read());
            }
        }
        tokio::select! {
            ended = reading.join_next(), if !follows || !reading.is_empty() => if ended.is_none() { return Ok(()) },
            next = next_view(&mut views), if follows => view = next?,
        }
        if view.state.service(&service).is_none() {
            return Ok(());
        }
    }
}

/// The access log of a service on one node.
struct NodeLog {
    reader: Reader,
    service: ServiceKey,
    id: NodeId,
    name: Name,
}

impl NodeLog {
    /// Reads to the end of the log. When following, resumes at the last line with each new session of the agent.
    async fn read(mut self) {
        let mut position = LogPosition::default();
        loop {
            let session = self.reader.relays.session_of(self.id);
            if let Err(status) = self.read_on(&mut position).await {
                self.send_error(&status).await;
            }
            let (relays, id) = (self.reader.relays.clone(), self.id);
            // A session is registered before the view that shows it is published.
            let is_back = |_: &View| relays.session_of(id).is_some_and(|now| Some(now) != session);
            if !self.reader.request.follow || self.reader.views.wait_for(is_back).await.is_err() {
                return;
            }
            self.reader.resume_at(&position);
        }
    }

    async fn read_on(&self, position: &mut LogPosition) -> Result<(), Status> {
        let (service, request) = (Some((&self.service).into()), Some(self.reader.request.clone()));
        let wanted = v1::open::Request::AccessLog(v1::open::AccessLog { service, request });
        // Relays know the name of a node only while it has a session.
        self.reader.relays.session_of(self.id).ok_or_else(|| no_session(&self.name))?;
        let mut relay = self.reader.relays.open(self.id, wanted).await?;
        let mut again = position.clone();
        while let Some(frame) = relay.next().await? {
            let Frame::LogLine(line) = frame else { continue };
            let line = v1::LogLine { container: self.name.to_string(), ..line };
            if again.skips(&line) {
                continue;
            }
            position.note(&line);
            if self.reader.to_user.send(Ok(line)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn send_error(&self, status: &Status) {
        let reason = status.message();
        let line = v1::LogLine {
            // Differs from that of the node's own lines, so that readers do not resume at the time of this one.
            replica: 1,
            container: self.name.to_string(),
            stream: v1::OutputStream::Stderr.into(),
            unix_ns: crate::clock::wall().0 * 1_000_000,
            text: format!("wharf: the access log of this node cannot be read: {reason}").into(),
            ..v1::LogLine::default()
        };
        // Fails if the client has disconnected.
        let _ = self.reader.to_user.send(Ok(line)).await;
    }
}
