//! A volume on another node, as a source for copies.

use std::{future::Future, net::SocketAddr, time::Duration};

use crate::host::Host;
use model::IncomingCopy;
use proto::v1::{self, volume_copies_client::VolumeCopiesClient};
use tokio::{runtime::Handle, sync::watch, time::timeout};
use tonic::{Response, Status, Streaming, transport::Channel};
use volumes::{Entry, Error, Piece, Source, Wanted, Writers};

use super::{Peers, wire};
use crate::tls::PEER_PORT;

/// Timeout for the next message. The other node may have to write its cache to a slow disk before it lists the files.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout in the last pass, for which the service is stopped. A working source sends two messages per second.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct RemoteVolume {
    channel: Channel,
    of: v1::CopyOfVolume,
    waiter: Waiter,
}

/// Waits for the other node as long as the order of a pass holds.
#[derive(Debug)]
struct Waiter {
    runtime: Handle,
    /// Has seen the order of this pass.
    orders: watch::Receiver<IncomingCopy>,
    limit: Duration,
}

impl Waiter {
    fn wait<T>(&self, call: impl Future<Output = T>) -> Result<T, Error> {
        let mut orders = self.orders.clone();
        let late = |_| Error::source(format!("it did not answer within {} s", self.limit.as_secs()));
        self.runtime.block_on(async {
            tokio::select! {
                answer = timeout(self.limit, call) => answer.map_err(late),
                _ = orders.changed() => Err(Error::Cancelled),
            }
        })
    }
}

impl RemoteVolume {
    /// Connects for one pass. All calls fail when `orders` changes.
    pub(super) fn connect(
        host: &Host,
        peers: &Peers,
        order: &IncomingCopy,
        orders: watch::Receiver<IncomingCopy>,
    ) -> Result<RemoteVolume, Error> {
        let node = order.from.node;
        let unknown = || Error::source(format!("the address of node {node} is unknown"));
        let directory = peers.configs.borrow().directory.clone();
        let entry = directory.nodes().get(&node).ok_or_else(unknown)?;
        let tls = peers.tls.as_ref().ok_or_else(unknown)?;
        let address = host.networking.agent_addresses(node, SocketAddr::new(entry.address.into(), PEER_PORT));
        let limit = if order.is_final { LAST_MESSAGE_TIMEOUT } else { MESSAGE_TIMEOUT };
        let waiter = Waiter { runtime: Handle::current(), orders, limit };
        let channel = waiter.wait(tls.dial(node, address))?.map_err(Error::source)?;
        let of = v1::CopyOfVolume { copy: order.from.id.0, volume: Some((&order.volume).into()) };
        Ok(RemoteVolume { channel, of, waiter })
    }

    /// Passes each message of an answer to `receive`.
    fn receive<M>(
        &self,
        call: impl Future<Output = Result<Response<Streaming<M>>, Status>>,
        mut receive: impl FnMut(M) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut answer = self.wait(call)?.into_inner();
        while let Some(message) = self.wait(answer.message())? {
            receive(message)?;
        }
        Ok(())
    }

    fn wait<T>(&self, call: impl Future<Output = Result<T, Status>>) -> Result<T, Error> {
        self.waiter.wait(call)?.map_err(|status| Error::source(status.message()))
    }
}

impl Source for RemoteVolume {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut client = VolumeCopiesClient::new(self.channel.clone());
        let request =
            v1::ListEntriesRequest { of: Some(self.of.clone()), is_final: writers == Writers::Stopped };
        self.receive(client.list_entries(request), |batch| receive(wire::entries_from_wire(batch)?))
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut client = VolumeCopiesClient::new(self.channel.clone());
        let wanted = wanted.iter().map(wire::wanted_to_wire).collect();
        let request = v1::ReadBlocksRequest { of: Some(self.of.clone()), wanted };
        self.receive(client.read_blocks(request), |batch| receive(wire::pieces_from_wire(batch)?))
    }
}
