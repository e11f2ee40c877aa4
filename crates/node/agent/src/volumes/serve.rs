//! Serves volumes to the nodes that copy them. A node can read only the copies that the leader has ordered for it.

use error_chain::chain;
use model::{CopyId, NodeId, VolumeKey};
use proto::v1::{
    self,
    volume_copies_server::{VolumeCopies, VolumeCopiesServer},
};
use supervision::contain_call;
use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use volumes::{Error, LocalVolume, Source as _, Writers};

use super::wire;
use crate::host::Host;

/// Each message has up to 2 MiB.
const QUEUED_MESSAGES: usize = 4;

#[derive(Debug)]
pub(crate) struct VolumeServer(Host);

pub(crate) fn service(host: Host) -> VolumeCopiesServer<VolumeServer> {
    VolumeCopiesServer::new(VolumeServer(host))
}

type Answer<M> = Result<Response<ReceiverStream<Result<M, Status>>>, Status>;

#[tonic::async_trait]
impl VolumeCopies for VolumeServer {
    type ListEntriesStream = ReceiverStream<Result<v1::VolumeEntries, Status>>;
    type ReadBlocksStream = ReceiverStream<Result<v1::VolumePieces, Status>>;

    async fn list_entries(&self, request: Request<v1::ListEntriesRequest>) -> Answer<v1::VolumeEntries> {
        let caller = caller(&request)?;
        let v1::ListEntriesRequest { of, is_final } = request.into_inner();
        let writers = if is_final { Writers::Stopped } else { Writers::Running };
        self.answer(caller, of, writers, move |directory, send| {
            directory.list(writers, &mut |batch| {
                send(v1::VolumeEntries { entries: batch.into_iter().map(wire::entry_to_wire).collect() })
            })
        })
    }

    async fn read_blocks(&self, request: Request<v1::ReadBlocksRequest>) -> Answer<v1::VolumePieces> {
        let caller = caller(&request)?;
        let v1::ReadBlocksRequest { of, wanted } = request.into_inner();
        let wanted: Result<Vec<_>, Error> = wanted.into_iter().map(wire::wanted_from_wire).collect();
        let wanted = wanted.map_err(|error| Status::invalid_argument(chain(&error)))?;
        self.answer(caller, of, Writers::Running, move |directory, send| {
            directory.read(&wanted, &mut |batch| {
                send(v1::VolumePieces { pieces: batch.into_iter().map(wire::piece_to_wire).collect() })
            })
        })
    }
}

impl VolumeServer {
    /// Opens the copy that the caller may read, and sends the answer from another thread.
    fn answer<M: Send + 'static>(
        &self,
        caller: NodeId,
        of: Option<v1::CopyOfVolume>,
        writers: Writers,
        read: impl FnOnce(&LocalVolume, &dyn Fn(M) -> Result<(), Error>) -> Result<(), Error> + Send + 'static,
    ) -> Answer<M> {
        let of = of.ok_or_else(|| Status::invalid_argument("the request names no volume"))?;
        let id = CopyId(of.copy);
        let volume = of.volume.ok_or_else(|| Status::invalid_argument("the request names no volume"))?;
        let volume = VolumeKey::try_from(volume)?;
        if !self.0.volumes.orders.borrow().outgoing.contains(&(id, caller)) {
            let message = format!("node {caller} may not read copy {id} of volume {volume} yet");
            return Err(Status::permission_denied(message));
        }
        let (host, (messages, answer)) = (self.0.clone(), mpsc::channel(QUEUED_MESSAGES));
        spawn_blocking(move || {
            let send = |message| {
                messages.blocking_send(Ok(message)).map_err(|_| Error::source("the other node went away"))
            };
            let answer = || {
                host.open_source(&volume, id, writers).and_then(|(directory, _lock)| read(&directory, &send))
            };
            // Without an error, the other node would take a part of the answer for all of it.
            if let Err(error) = contain_call(answer).map_err(Error::source).flatten() {
                // Fails if the other node went away.
                let _ = messages.blocking_send(Err(Status::failed_precondition(chain(&error))));
            }
        });
        Ok(Response::new(ReceiverStream::new(answer)))
    }
}

/// Returns the node that the certificate of the caller names.
fn caller<M>(request: &Request<M>) -> Result<NodeId, Status> {
    let certificates = request.peer_certs();
    let leaf = certificates.as_ref().and_then(|all| all.first());
    let identity = leaf.and_then(|leaf| trust::certificate::read_identity(leaf).ok());
    identity.map(|identity| identity.node).ok_or_else(|| Status::unauthenticated("a certificate is needed"))
}
