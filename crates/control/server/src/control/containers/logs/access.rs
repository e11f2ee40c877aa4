//! Reads the access log of a service from all nodes that run a proxy.
//!
//! The field `container` of each line is the name of its node. A node that cannot be read gets a line that says so, and
//! the other nodes continue. With `follow`, the stream includes nodes that join or return later.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _};
use manager::View;
use model::{Name, NodeId, ServiceKey};
use proto::{position::LogPosition, v1};
use tonic::Status;

use super::{
    listing,
    merge::{self, Lines},
    missing, next_view,
    reader::{Reader, gap_line},
};
use crate::{
    agents::relay::no_session, control::containers::chosen::Chosen, grpc_errors::invalid, tasks::Subtasks,
};

/// Returns the service of a request for an access log.
pub(super) fn select(request: &v1::LogsRequest, view: &View) -> Result<ServiceKey, Status> {
    let v1::LogsRequest {
        namespace,
        service,
        follow,
        tail,
        since_unix_ms,
        until_unix_ms,
        search,
        report_silent,
        ..
    } = request.clone();
    let supported = v1::LogsRequest {
        namespace,
        service,
        follow,
        tail,
        since_unix_ms,
        until_unix_ms,
        search,
        report_silent,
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

/// Returns the existing lines of each node, and the off-site copies of absent ones.
pub(super) async fn streams(reader: &Reader, service: &ServiceKey, view: &View) -> Vec<Lines> {
    let request = |offsite| {
        let (service, request) = (Some(service.into()), Some(reader.request.clone()));
        v1::open::Request::AccessLog(v1::open::AccessLog { service, request, offsite })
    };
    if missing::is_about_the_past(&reader.request) || reader.offsite.is_some() {
        // For its notes.
        listing::of_all(std::slice::from_ref(service), reader, view).await;
    }
    let mut streams = Vec::new();
    for node in view.state.nodes().filter(|node| view.state.routing().settings().runs_on(node)) {
        let name = node.info.name.clone();
        let lines = match reader.relays.session_of(node.info.id) {
            Some(_) => merge::of_node(reader, node.info.id, request(None)),
            None => futures_util::stream::iter([Err(no_session(&name))]).boxed(),
        };
        let named = move |line: Result<_, Status>| match line {
            Ok(line) => Ok(v1::LogLine { container: name.to_string(), ..line }),
            Err(status) => Ok(error_line(name.as_str(), &status)),
        };
        streams.push(lines.map(named).boxed());
    }
    if let Some((node, offsite)) = reader.offsite.clone().filter(|_| reader.notes.has_copies()) {
        let (view, mut names) = (view.clone(), BTreeMap::new());
        let named = move |line: Result<v1::LogLine, Status>| match line {
            Ok(line) => {
                let name = names
                    .entry(line.replica)
                    .or_insert_with(|| missing::node_name(&view, NodeId(line.replica)));
                Ok(v1::LogLine { container: name.clone(), ..line })
            }
            Err(status) => Ok(error_line("off-site", &status)),
        };
        streams.push(merge::of_node(reader, node, request(Some(offsite))).map(named).boxed());
    }
    streams
}

pub(super) async fn follow_all(reader: Reader, service: ServiceKey, mut view: View) -> Result<(), Status> {
    let mut views = reader.views.clone();
    let (mut reading, mut known) = (Subtasks::new(), BTreeSet::new());
    loop {
        for node in view.state.nodes().filter(|node| view.state.routing().settings().runs_on(node)) {
            let (id, name) = (node.info.id, node.info.name.clone());
            if known.insert(id) {
                reading.spawn(NodeLog { reader: reader.clone(), service: service.clone(), id, name }.read());
            }
        }
        tokio::select! {
            Some(()) = reading.join_next() => {}
            next = next_view(&mut views) => view = next?,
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
    /// Resumes at the last line with each new session of the agent.
    async fn read(mut self) {
        let mut position = LogPosition::default();
        loop {
            let session = self.reader.relays.session_of(self.id);
            if let Err(status) = self.read_on(&mut position).await {
                // Fails if the client has disconnected.
                let _ = self.reader.to_user.send(Ok(error_line(self.name.as_str(), &status))).await;
            }
            let (relays, id) = (self.reader.relays.clone(), self.id);
            // A session is registered before the view that shows it is published.
            let is_back = |_: &View| relays.session_of(id).is_some_and(|now| Some(now) != session);
            if self.reader.views.wait_for(is_back).await.is_err() {
                return;
            }
            self.reader.resume_at(&position);
        }
    }

    async fn read_on(&self, position: &mut LogPosition) -> Result<(), Status> {
        let (service, request) = (Some((&self.service).into()), Some(self.reader.request.clone()));
        let wanted = v1::open::Request::AccessLog(v1::open::AccessLog { service, request, offsite: None });
        // Relays know the name of a node only while it has a session.
        self.reader.relays.session_of(self.id).ok_or_else(|| no_session(&self.name))?;
        let mut lines = merge::of_node(&self.reader, self.id, wanted);
        let mut again = position.clone();
        while let Some(line) = lines.try_next().await? {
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
}

fn error_line(node: &str, status: &Status) -> v1::LogLine {
    let text = format!("wharf: the access log of this node cannot be read: {}", status.message());
    // The replica differs from that of the node's own lines, so that readers do not resume at the time of this one.
    v1::LogLine { replica: 1, container: node.to_owned(), ..gap_line(text) }
}
