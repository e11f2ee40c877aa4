//! All stored lines that the filters select, as a text file.
//!
//! Replicas send their logs at the same time, so the lines are sorted in parts of [`PART_BYTES`]. If lines may be
//! missing, the last line says why, and the response is aborted, so that browsers and `curl` report a failure.

use std::{io, time::Duration};

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use client::{
    Error,
    log_stream::{LogEvent, LogStream},
    text::one_line,
};
use proto::v1;

use super::{filter::Filter, origin, plain};
use crate::{page::Page, visit::Visit};

const PART_BYTES: usize = 8 << 20;
/// The time for the last line to leave before the response is aborted, which discards buffered data.
const FLUSH_TIME: Duration = Duration::from_millis(200);

pub(super) async fn serve(visit: Visit) -> Response {
    start(&visit).await.unwrap_or_else(|error| Page::failed(&visit, &error).fixed().into_response(&visit))
}

async fn start(visit: &Visit) -> Result<Response, Error> {
    let filter = Filter::read(visit)?;
    let opened = visit.client().logs(filter.request()).await?.into_inner();
    let events = LogStream::start(&visit.session.client, filter.request(), Some(opened));
    let parts = Parts { service: filter.key.name.to_string(), events: Some(events), failure: None };
    let body =
        futures_util::stream::unfold(parts, |mut parts| async move { Some((parts.next().await?, parts)) });
    let attachment = format!("attachment; filename=\"{}-{}.log\"", filter.key.namespace, filter.key.name);
    let headers =
        [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::CONTENT_DISPOSITION, &attachment)];
    Ok((headers, Body::from_stream(body)).into_response())
}

struct Parts {
    service: String,
    /// `None` after its end.
    events: Option<LogStream>,
    failure: Option<String>,
}

impl Parts {
    async fn next(&mut self) -> Option<io::Result<String>> {
        let Some(events) = &mut self.events else {
            let failure = self.failure.take()?;
            tokio::time::sleep(FLUSH_TIME).await;
            return Some(Err(io::Error::other(failure)));
        };
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES {
            match events.next_event().await {
                Ok(Some(LogEvent::Line(line))) => {
                    let text = render(&self.service, &line);
                    bytes += text.len();
                    lines.push((line.unix_ns, text));
                }
                Ok(Some(LogEvent::Silent(nodes))) => {
                    self.failure = Some(format!("no answer from node {}", nodes.join(", ")))
                }
                Ok(Some(LogEvent::Interrupted | LogEvent::Resumed)) => {}
                ended => {
                    self.failure =
                        ended.err().map(|status| Error::from(status).message).or(self.failure.take());
                    self.events = None;
                    break;
                }
            }
        }
        lines.sort_by_key(|(unix_ns, _)| *unix_ns);
        Some(Ok(lines.into_iter().map(|(_, text)| text).chain(self.last_line()).collect()))
    }

    fn last_line(&self) -> Option<String> {
        let why = self.failure.as_ref().filter(|_| self.events.is_none())?;
        Some(format!("wharf: THIS LOG IS INCOMPLETE: {}\n", one_line(why)))
    }
}

fn render(service: &str, line: &v1::LogLine) -> String {
    let time = jiff::Timestamp::from_nanosecond(line.unix_ns.into()).unwrap_or_default();
    let stream = if line.stream() == v1::OutputStream::Stderr { "stderr" } else { "stdout" };
    format!("{time:.6} {} {stream} | {}\n", origin(service, line), plain(&line.text))
}
