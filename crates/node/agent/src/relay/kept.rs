//! Relay stream that lists the logs of services on this node, including those of removed replicas.

use std::time::SystemTime;

use model::ServiceKey;
use proto::v1::{self, relay_frame::Frame};

use super::{RelayStream, StreamError};
use crate::host::{Host, kept_logs::KeptLog};

pub(super) async fn serve(
    host: &Host,
    request: v1::open::ListLogs,
    stream: &RelayStream,
) -> Result<(), StreamError> {
    let mut logs = Vec::new();
    for service in request.services {
        let service = ServiceKey::try_from(service)?;
        logs.extend(host.blocking(move |host| host.kept_logs(&service)).await??);
    }
    let now = SystemTime::now();
    let logs = logs.iter().map(|log| on_the_wire(log, now)).collect();
    Ok(stream.send(Frame::KeptLogs(v1::relay_frame::KeptLogs { logs })).await?)
}

fn on_the_wire(log: &KeptLog, now: SystemTime) -> v1::relay_frame::KeptLog {
    v1::relay_frame::KeptLog {
        service: Some((&log.service).into()),
        replica: log.replica.0,
        slot: log.label.slot,
        revision: log.label.revision,
        ended_ms_ago: now.duration_since(log.ended).unwrap_or_default().as_millis() as u64,
    }
}
