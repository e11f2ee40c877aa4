//! Merges the existing lines of several nodes by time. Each node sends its lines in order, and waits until they are due.

use std::{collections::BTreeMap, future::ready};

use futures_util::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use model::NodeId;
use proto::v1::{self, open, relay_frame::Frame, replica_selector::Replica};
use tonic::Status;

use super::{reader::Reader, sources::Source};
use crate::agents::relay::Relay;

/// Far below the size limit of a message.
const SOURCES_PER_STREAM: usize = 5_000;

/// Ends after its first error.
pub(super) type Lines = BoxStream<'static, Result<v1::LogLine, Status>>;

/// Sends the lines of all streams. If one fails, the others continue, and the first error is the result.
pub(super) async fn send(reader: &Reader, mut streams: Vec<Lines>) -> Result<(), Status> {
    let mut heads = join_all(streams.iter_mut().map(|lines| lines.next())).await;
    let mut result = Ok(());
    loop {
        let time = |head: &Result<v1::LogLine, Status>| head.as_ref().map_or(0, |line| line.unix_ns);
        let due =
            heads.iter().enumerate().filter_map(|(index, head)| Some((time(head.as_ref()?), index))).min();
        let Some((_, index)) = due else { return result };
        match heads[index].take().transpose() {
            Ok(Some(line)) => {
                if reader.to_user.send(Ok(line)).await.is_err() {
                    return Ok(());
                }
                heads[index] = streams[index].next().await;
            }
            ended => result = result.and(ended.map(drop)),
        }
    }
}

/// Returns streams with the existing lines of these sources: one for each node, as far as possible.
pub(super) fn streams(reader: &Reader, sources: Vec<Source>) -> Vec<Lines> {
    let mut groups = BTreeMap::<_, Vec<Source>>::new();
    for source in sources {
        groups.entry((source.node, source.is_copy, source.previous)).or_default().push(source);
    }
    groups
        .values()
        .flat_map(|group| group.chunks(SOURCES_PER_STREAM))
        .map(|group| of_group(reader, group))
        .collect()
}

fn of_group(reader: &Reader, group: &[Source]) -> Lines {
    let (first, reader) = (group[0].clone(), reader.clone());
    let target = |source: &Source| v1::LogsTarget {
        service: Some((&source.service).into()),
        replica: Some(v1::ReplicaSelector { replica: Some(Replica::Id(source.replica.0)) }),
    };
    let others = group[1..].iter().map(target).collect();
    let request =
        Some(v1::LogsRequest { follow: false, others, ..reader.clone().narrowed_to(&first).request });
    let offsite = reader.offsite.clone().filter(|_| first.is_copy).map(|(_, offsite)| offsite);
    let request = open::Request::Logs(open::NodeLogs { replica: first.replica.0, request, offsite });
    let sources = BTreeMap::from_iter(group.iter().map(|source| (source.replica.0, source.clone())));
    let lines = of_node(&reader, first.node, request);
    let named = move |line: v1::LogLine| reader.named(sources.get(&line.replica).unwrap_or(&first), line);
    lines.map(move |line| line.map(&named)).boxed()
}

/// Returns the lines with which a node answers a request.
pub(super) fn of_node(reader: &Reader, node: NodeId, request: open::Request) -> Lines {
    let relays = reader.relays.clone();
    let frames = |opened| match opened {
        Ok(relay) => stream::try_unfold(relay, next_line).left_stream(),
        Err(status) => stream::once(ready(Err(status))).right_stream(),
    };
    stream::once(async move { relays.open(node, request).await }).flat_map(frames).boxed()
}

async fn next_line(mut relay: Relay) -> Result<Option<(v1::LogLine, Relay)>, Status> {
    while let Some(frame) = relay.next().await? {
        if let Frame::LogLine(line) = frame {
            return Ok(Some((line, relay)));
        }
    }
    Ok(None)
}
