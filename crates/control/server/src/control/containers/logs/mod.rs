//! Logs of several replicas in one stream.
//!
//! Without `follow`, the request selects its [`sources`] once: running replicas, or with a revision, a replica's id,
//! `previous` or `with_removed` also removed replicas whose logs a node keeps. If one of them cannot be read, the lines
//! of the others still arrive, and its error ends the stream.
//!
//! With [`follow`], the stream continues with new lines and new replicas. On request, it names [`silent`] nodes.
//!
//! A request for a [`run`], or for one job, selects the attempts of a run instead. One for the [`access`] log
//! selects nodes.

mod access;
mod expired;
mod follow;
mod reader;
mod run;
mod selection;
mod silent;
mod sources;

use futures_util::future::join_all;
use manager::View;
use proto::v1;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use self::{reader::Reader, run::RunLogs, selection::Selection, sources::Source};
use crate::{
    access::Authorized,
    control::{Control, Outbound, queries::read::leadership_lost},
    event_loop::Stopped,
    grpc_errors::stopped,
    tasks::spawn_stream,
};

const QUEUE: usize = 256;

impl Control {
    pub(crate) async fn do_logs(
        &self,
        asked: Authorized<v1::LogsRequest>,
    ) -> Result<Outbound<v1::LogLine>, Status> {
        let mut request = asked.into_inner().without_search_tail();
        request.with_removed |= !request.search.is_empty() && !request.follow;
        request.resumes |= request.with_removed;
        let selection = Selection::read(&request)?;
        let views = self.event_loop.views();
        // A stream that follows adds each node when it connects.
        let is_needed = |view: &View, node: &model::Node| {
            !request.follow
                && (request.access
                    || request.with_removed
                    || selection.chosen(view).iter().any(|it| it.is_on(view, node)))
        };
        let view = self.view_with_agents(is_needed).await?;
        let (to_user, outbound) = mpsc::channel(QUEUE);
        let (relays, names_services) = (self.relays.clone(), selection.can_be_several());
        let accessed = request.access.then(|| access::select(&request, &view)).transpose()?;
        let run = if request.access { None } else { RunLogs::select(&request, &view)? };
        let (follow, previous) = (request.follow, request.previous);
        let reader = Reader { relays, views, request, names_services, to_user: to_user.clone() };
        let is_removed = selection.chosen(&view).iter().any(|chosen| sources::is_removed(chosen, &view));
        silent::report(&reader, &selection, &view);
        if let Some(service) = accessed {
            spawn_stream(to_user, access::read_all(reader, service, view));
        } else if let Some(run) = run {
            selection.check_container(&view, &selection.chosen(&view))?;
            spawn_stream(to_user, run.read(reader, view));
        } else if follow && !previous && !is_removed {
            selection.check_to_follow(&view)?;
            spawn_stream(to_user, follow::follow_all(reader, selection, view));
        } else {
            let sources = sources::find(&selection, &reader, &view).await?;
            spawn_stream(to_user, read_all(reader, sources));
        }
        Ok(Box::pin(ReceiverStream::new(outbound)))
    }
}

async fn read_all(reader: Reader, sources: Vec<Source>) -> Result<(), Status> {
    join_all(sources.into_iter().map(|source| reader.clone().read(source))).await.into_iter().collect()
}

/// Waits for the next view. Fails if this server stops or does not lead any more. Cancel safe.
async fn next_view(views: &mut watch::Receiver<View>) -> Result<View, Status> {
    views.changed().await.map_err(|_| stopped(Stopped))?;
    let view = views.borrow_and_update().clone();
    if view.is_leader { Ok(view) } else { Err(leadership_lost()) }
}
