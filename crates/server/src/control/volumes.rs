//! Volumes: lists, moves and restores.
//!
//! A restore writes the data to a new directory, and the service then changes to it.

mod backup;

use std::sync::Arc;

use manager::{Request, View, VolumeRequest};
use model::{CopyId, Name, Node, NodeId, ServiceKey, Transfer, Volume, VolumeCopy, VolumeKey};
use proto::{
    v1::{self, Reason, open, relay_frame::Frame, restore_volume_request::Part},
    volumes::progress_to_wire,
};
use store::Rejected;
use tonic::{Status, Streaming};

use super::{Control, nodes};
use crate::{
    access::Authorized,
    agents::relay::Relay,
    grpc_errors::{invalid, refuse, stopped},
};

impl Control {
    pub(super) async fn do_list_volumes(
        &self,
        asked: Authorized<v1::ListVolumesRequest>,
    ) -> Result<v1::ListVolumesResponse, Status> {
        let namespace = asked.namespace.as_deref().map(Name::new).transpose().map_err(invalid)?;
        let visible = asked.visible_namespaces().filter(|_| namespace.is_none());
        let view = self.leaders_view().await?;
        let is_meant = |volume: &&Arc<Volume>| {
            let of = &volume.key.namespace;
            namespace.as_ref().is_none_or(|namespace| namespace == of)
                && visible.as_ref().is_none_or(|visible| visible.contains(of))
        };
        Ok(v1::ListVolumesResponse {
            volumes: view
                .state
                .volumes()
                .iter()
                .filter(is_meant)
                .map(|volume| status(&view, volume))
                .collect(),
            narrowed_to: visible.into_iter().flatten().map(|name| name.to_string()).collect(),
            now_unix_ms: view.clock.cluster_time(crate::clock::now()).0,
        })
    }

    pub(super) async fn do_move_volume(
        &self,
        asked: Authorized<v1::MoveVolumeRequest>,
    ) -> Result<v1::MoveVolumeResponse, Status> {
        let asked = asked.into_inner();
        let volume = volume_key(asked.volume)?;
        let view = self.leaders_view().await?;
        let to = asked.to.map(|name| nodes::find(&view, &name)).transpose()?.map(|node| node.info.id);
        self.request(Request::Volume(VolumeRequest::Move { volume: volume.clone(), to })).await?;
        let view = self.leaders_view().await?;
        // A small volume may have arrived already.
        let transfer = transfer(&view, &volume).filter(|transfer| !transfer.has_failed());
        let present = view.state.volumes().get(&volume).map(|volume| volume.current.node);
        let node = transfer.map(|transfer| transfer.to).or(present).unwrap_or(NodeId(0));
        Ok(v1::MoveVolumeResponse { node_name: node_name(&view, node) })
    }

    pub(super) async fn do_remove_volume(
        &self,
        asked: Authorized<v1::RemoveVolumeRequest>,
    ) -> Result<v1::RemoveVolumeResponse, Status> {
        let volume = volume_key(asked.into_inner().volume)?;
        self.request(Request::Volume(VolumeRequest::Remove { volume })).await?;
        Ok(v1::RemoveVolumeResponse {})
    }

    /// Waits until a transfer has succeeded: a volume has the copy, as its present or as a kept one.
    async fn wait_for_copy(&self, key: &VolumeKey, copy: VolumeCopy) -> Result<(), Status> {
        let mut views = self.event_loop.views();
        loop {
            let result = {
                let view = views.borrow_and_update();
                let volume = view.state.volumes().get(key);
                let has = |volume: &Arc<Volume>| {
                    volume.current == copy || volume.kept.iter().any(|kept| kept.copy == copy)
                };
                match (transfer(&view, key).map(|transfer| &transfer.phase), volume) {
                    (_, Some(volume)) if has(volume) => Some(Ok(())),
                    (Some(model::TransferPhase::Failed { reason, .. }), _) => Some(Err(reason.clone())),
                    (_, None) => Some(Err(format!("volume {key} was removed"))),
                    _ => None,
                }
            };
            if let Some(result) = result {
                return result.map_err(Status::failed_precondition);
            }
            views.changed().await.map_err(|_| stopped(crate::event_loop::Stopped))?;
        }
    }

    pub(super) async fn do_restore_volume(
        &self,
        first: Authorized<v1::RestoreVolumeRequest>,
        mut input: Streaming<v1::RestoreVolumeRequest>,
    ) -> Result<v1::RestoreVolumeResponse, Status> {
        let Some(Part::Start(start)) = first.into_inner().part else {
            return Err(invalid("a restore begins with start"));
        };
        let key = volume_key(start.volume)?;
        let view = self.leaders_view().await?;
        let node = self.restore_target(&view, &key, start.node.as_deref())?;
        check_restore_target(&view, &key, &node)?;
        let id = crate::random().map_err(|error| Status::internal(error.to_string()))?;
        let copy = VolumeCopy { id: CopyId(id), node: node.info.id };
        let write = open::WriteVolume { copy: copy.id.0, volume: Some((&key).into()) };
        let relay = self.relays.open(copy.node, open::Request::WriteVolume(write)).await?;
        let (control, restore) = (self.clone(), VolumeRequest::Restore { volume: key.clone(), copy });
        // A task of its own also removes an incomplete copy if the user disconnects.
        let restored = tokio::spawn(async move {
            let restored = match receive_archive(relay, &mut input).await {
                Ok(()) => control.request(Request::Volume(restore)).await.map(drop),
                Err(status) => Err(status),
            };
            if restored.is_err() {
                let _ = control.request(Request::Volume(VolumeRequest::Discard { copy })).await;
            }
            restored
        });
        restored.await.map_err(|error| Status::internal(error.to_string()))??;
        self.wait_for_copy(&key, copy).await?;
        Ok(v1::RestoreVolumeResponse { node_name: node.info.name.to_string() })
    }

    /// Returns the node for restored data: the one that the user names, the present one, or the only one.
    fn restore_target(&self, view: &View, key: &VolumeKey, named: Option<&str>) -> Result<Arc<Node>, Status> {
        if let Some(name) = named {
            return nodes::find(view, name);
        }
        let is_ready = |node: &&Arc<Node>| view.observed.is_ready(node.info.id);
        if let Some(volume) = view.state.volumes().get(key) {
            let node = view.state.node(volume.current.node).filter(is_ready);
            return node.cloned().ok_or_else(|| {
                let node = node_name(view, volume.current.node);
                let message = format!(
                    "volume {key} is on node {node}, which is not ready; name another one with --node"
                );
                refuse(Reason::NodeSilent, message)
            });
        }
        let mut ready = view.state.nodes().filter(is_ready);
        match (ready.next(), ready.next()) {
            (Some(only), None) => Ok(Arc::clone(only)),
            _ => Err(invalid(format!("there is no volume {key} yet: name the node for it with --node"))),
        }
    }
}

fn rejected(reason: Rejected) -> manager::RequestError {
    manager::RequestError::Rejected(vec![reason])
}

fn volume_key(wire: Option<v1::VolumeKey>) -> Result<VolumeKey, Status> {
    wire.ok_or_else(|| invalid("the request names no volume"))?.try_into().map_err(invalid)
}

/// Refuses a node on which the replica could not start with the restored data.
fn check_restore_target(view: &View, key: &VolumeKey, node: &Node) -> Result<(), Status> {
    let (state, name) = (&view.state, &node.info.name);
    if !node.scheduling.is_open() {
        let message =
            format!("node {name} takes no replicas: it is cordoned or being drained; name another one");
        return Err(refuse(Reason::VolumeInUse, message));
    }
    let service = state.volume_user(&key.namespace, &key.name).and_then(|user| state.service(user));
    let revision = service.and_then(|service| state.revision(&service.key, service.revision));
    let (Some(service), Some(revision)) = (service, revision) else { return Ok(()) };
    let others = state.volumes().next_copies(&service.key, key.slot, &revision.template);
    let is_elsewhere = |(volume, copy): &(Name, VolumeCopy)| {
        let is_up = state.node(copy.node).is_some_and(|node| node.down_since.is_none());
        *volume != key.name && copy.node != node.info.id && is_up
    };
    match others.into_iter().find(is_elsewhere) {
        None => Ok(()),
        Some((volume, copy)) => {
            let there = node_name(view, copy.node);
            let message = format!(
                "the replica also uses volume {volume}.{} on node {there}: restore {key} there, then move both with \
                 `wharf volume move`",
                key.slot
            );
            Err(refuse(Reason::VolumeInUse, message))
        }
    }
}

/// Returns the transfer that makes a new copy of a volume, or the last one that failed.
fn transfer<'a>(view: &'a View, key: &VolumeKey) -> Option<&'a Arc<Transfer>> {
    let service = view.state.volume_user(&key.namespace, &key.name)?;
    let transfer = view.state.volumes().transfer(service, key.slot)?;
    Some(transfer).filter(|transfer| transfer.copies.contains_key(&key.name))
}

fn node_name(view: &View, node: NodeId) -> String {
    view.state.node(node).map_or_else(|| node.to_string(), |node| node.info.name.to_string())
}

fn status(view: &View, volume: &Volume) -> v1::VolumeStatus {
    let copies = volume.kept.iter().map(|kept| kept.copy).chain([volume.current]);
    let named = copies.filter_map(|copy| view.state.node(copy.node));
    let transfer = transfer(view, &volume.key);
    let progress = transfer.and_then(|transfer| {
        let id = *transfer.copies.get(&volume.key.name)?;
        Some(progress_to_wire(id, view.observed.copy(transfer.to, id)?))
    });
    let service: Option<&ServiceKey> = view.state.slot_user(&volume.key);
    v1::VolumeStatus {
        volume: Some(volume.into()),
        service: service.map(Into::into),
        node_names: named.map(|node| (node.info.id.0, node.info.name.to_string())).collect(),
        transfer: transfer.map(|transfer| (&**transfer).into()),
        transfer_to: transfer.map(|transfer| node_name(view, transfer.to)),
        progress,
    }
}

/// Forwards the archive of a user to a node, until the node has restored it.
async fn receive_archive(
    mut relay: Relay,
    input: &mut Streaming<v1::RestoreVolumeRequest>,
) -> Result<(), Status> {
    loop {
        let message = tokio::select! {
            message = input.message() => message?,
            // The node needs no more of the archive, or has failed.
            ended = relay.next() => match ended? {
                Some(_) => continue,
                None => return Ok(()),
            },
        };
        match message {
            Some(v1::RestoreVolumeRequest { part: Some(Part::Chunk(chunk)) }) => {
                // The reason for a failure follows from the node's last frame.
                let _ = relay.send(Frame::LoadChunk(chunk)).await;
            }
            Some(_) => return Err(invalid("only the first message of a restore is start")),
            None => {
                let _ = relay.send(Frame::LoadEnd(v1::relay_frame::LoadEnd {})).await;
                while relay.next().await?.is_some() {}
                return Ok(());
            }
        }
    }
}
