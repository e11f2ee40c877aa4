//! Relay streams with the access log of a service, which the proxy process writes.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use model::ServiceKey;
use proto::v1::{self, relay_frame::Frame};
use runtime::logs::{self, LogFollower, LogLine};
use tokio::{io::Interest, time::sleep};

use super::{RelayStream, StreamError, logs::line_to_wire};
use crate::{async_fd, proxy::access_log::current_file, tasks::blocking};

/// The pause between two checks for the directory, which is created when the proxy starts for the first time.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(1);

/// More than the longest line that the proxy writes.
const MAX_LINE_BYTES: usize = 32 << 10;

/// Sends the existing lines of a log, and with `follow` all later ones until the server closes the stream.
pub(super) async fn send(
    dir: &Path,
    request: v1::open::AccessLog,
    stream: &mut RelayStream,
) -> Result<(), StreamError> {
    let service = ServiceKey::try_from(request.service.unwrap_or_default())?;
    let v1::LogsRequest { follow: follows, tail, since_unix_ms, .. } = request.request.unwrap_or_default();
    let tail = tail.map(|tail| usize::try_from(tail).unwrap_or(usize::MAX));
    let path = current_file(dir, &service);
    if !follows {
        let lines = blocking(move || logs::read(&path, tail, since_unix_ms)).await??;
        return send_lines(lines, stream).await;
    }
    while !dir.exists() {
        tokio::select! {
            frame = stream.receive() => { frame?; }
            () = sleep(DIRECTORY_INTERVAL) => {}
        }
    }
    follow(path, tail, since_unix_ms, stream).await
}

async fn follow(
    path: PathBuf,
    mut tail: Option<usize>,
    mut since_unix_ms: Option<u64>,
    stream: &mut RelayStream,
) -> Result<(), StreamError> {
    // Start at the beginning, so that no line is lost between reading and following.
    let mut follower = blocking(move || LogFollower::open(&path, logs::From::Beginning)).await??;
    let watched = async_fd::watch(&follower, Interest::READABLE)?;
    loop {
        let mut lines;
        (lines, follower) = blocking(move || follower.poll_lines().map(|lines| (lines, follower))).await??;
        // The limits apply to existing lines only.
        if let Some(since) = since_unix_ms.take() {
            lines.retain(|line| line.unix_ns / 1_000_000 >= since);
        }
        send_lines(logs::last_lines(lines, tail.take().unwrap_or(usize::MAX)), stream).await?;
        tokio::select! {
            // The server sends no frames in this stream. It can only close it.
            frame = stream.receive() => { frame?; }
            ready = watched.readable() => ready?.clear_ready(),
        }
    }
}

async fn send_lines(lines: Vec<LogLine>, relay: &RelayStream) -> Result<(), StreamError> {
    for mut line in lines {
        // The proxy escapes its lines, but it is exposed to the internet and not trusted.
        line.text.truncate(MAX_LINE_BYTES);
        line.text.iter_mut().filter(|byte| !(b' '..=b'~').contains(byte)).for_each(|byte| *byte = b'?');
        relay.send(Frame::LogLine(v1::LogLine { partial: false, ..line_to_wire(line) })).await?;
    }
    Ok(())
}
