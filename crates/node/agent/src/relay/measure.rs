//! Relay streams with the current resource usage of the replicas on this node, and with its history.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use model::ReplicaId;
use proto::v1::{self, relay_frame::Frame};
use runtime::Runtime;
use tokio::time::sleep;

use super::{RelayStream, StreamError};
use crate::host::Host;

/// The period over which processor time is measured.
const SPAN: Duration = Duration::from_secs(1);

/// The sum over all containers of a replica.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    cpu_ns: u64,
    memory_bytes: u64,
    processes: u64,
}

pub(super) async fn serve(host: &Host, stream: &RelayStream) -> Result<(), StreamError> {
    let started_at = Instant::now();
    let before = measure(host).await?;
    sleep(SPAN).await;
    let (now, over) = (measure(host).await?, started_at.elapsed());
    let used = |(id, counts): (&ReplicaId, &Counts)| {
        let since = before.get(id).map_or(counts.cpu_ns, |before| before.cpu_ns);
        v1::ReplicaUse {
            replica: id.0,
            cpu_millicores: millicores(counts.cpu_ns.saturating_sub(since), over),
            memory_bytes: counts.memory_bytes,
            processes: counts.processes,
        }
    };
    let replicas = now.iter().map(used).collect();
    Ok(stream.send(Frame::Measured(v1::relay_frame::Measured { replicas })).await?)
}

pub(super) async fn serve_history(
    host: &Host,
    request: v1::ReadHistory,
    stream: &RelayStream,
) -> Result<(), StreamError> {
    let history = host.usage.history.read(request).await?;
    Ok(stream.send(Frame::History(history)).await?)
}

fn millicores(cpu_ns: u64, over: Duration) -> u64 {
    let span = over.as_nanos().max(1);
    (u128::from(cpu_ns) * 1_000 / span) as u64
}

async fn measure(host: &Host) -> Result<BTreeMap<ReplicaId, Counts>, StreamError> {
    let mut all: BTreeMap<ReplicaId, Counts> = BTreeMap::new();
    for (id, used) in host.blocking(|host| host.measure_containers(Runtime::usage)).await?? {
        let counts = all.entry(id.replica).or_default();
        counts.cpu_ns += used.cpu_ns.unwrap_or_default();
        counts.memory_bytes += used.memory_bytes.unwrap_or_default();
        counts.processes += used.pids.unwrap_or_default();
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_millicores_from_processor_time() {
        assert_eq!(millicores(500_000_000, Duration::from_secs(1)), 500);
        assert_eq!(millicores(3_000_000_000, Duration::from_millis(1_500)), 2_000);
        assert_eq!(millicores(1, Duration::ZERO), 1_000);
    }
}
