//! A followed stream of whole log lines that survives the loss of its server, without losing or repeating lines.
//!
//! The stream runs in a task of its own, so callers can wait for other things at the same time.

mod line_assembler;

use std::time::{Duration, Instant};

use client::{
    Client,
    watch::{RECONNECT_TIMEOUT, is_transient, next_message},
};
use model::{RunNumber, ServiceKey};
use proto::{position::LogPosition, v1};
use tokio::{sync::mpsc, task::JoinSet};
use tonic::{Status, Streaming};

pub use self::line_assembler::LineAssembler;
use crate::{exit::Failure, output::eprint};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const QUEUE: usize = 256;

/// Ends the stream when it is dropped.
pub struct LogStream {
    lines: mpsc::Receiver<Result<v1::LogLine, Status>>,
    _task: JoinSet<()>,
}

/// How the lines of main containers are returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MainOutput {
    Lines,
    /// In the pieces in which they arrive, which keeps every line break.
    Pieces,
}

impl LogStream {
    /// Follows all attempts of a run from their first line. The stream ends after the run.
    pub fn of_run(client: &Client, service: &ServiceKey, run: RunNumber, main: MainOutput) -> LogStream {
        let (namespace, service) = (service.namespace.to_string(), service.name.to_string());
        let request =
            v1::LogsRequest { namespace, service, run: Some(run.0), follow: true, ..Default::default() };
        LogStream::spawn(client, request, None, main)
    }

    /// `opened` is the answer to the request, if it was sent already.
    pub fn start(
        client: &Client,
        request: v1::LogsRequest,
        opened: Option<Streaming<v1::LogLine>>,
    ) -> LogStream {
        LogStream::spawn(client, request, opened, MainOutput::Lines)
    }

    fn spawn(
        client: &Client,
        request: v1::LogsRequest,
        opened: Option<Streaming<v1::LogLine>>,
        main: MainOutput,
    ) -> LogStream {
        let (to, lines) = mpsc::channel(QUEUE);
        let (assembler, position) = Default::default();
        let mut reader = Reader { client: client.clone(), request, main, assembler, position, to };
        let mut task = JoinSet::new();
        task.spawn(async move {
            let ended = reader.forward(opened).await;
            let rest = reader.assembler.rest();
            reader.send(rest).await;
            if let Err(status) = ended {
                // Fails only if the stream was dropped.
                let _ = reader.to.send(Err(status)).await;
            }
        });
        LogStream { lines, _task: task }
    }

    /// Returns `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<v1::LogLine>, Failure> {
        Ok(self.lines.recv().await.transpose()?)
    }
}

struct Reader {
    client: Client,
    request: v1::LogsRequest,
    main: MainOutput,
    assembler: LineAssembler,
    position: LogPosition,
    to: mpsc::Sender<Result<v1::LogLine, Status>>,
}

impl Reader {
    async fn forward(&mut self, opened: Option<Streaming<v1::LogLine>>) -> Result<(), Status> {
        let mut lines = match opened {
            Some(lines) => lines,
            None => self.open().await?,
        };
        let mut again = LogPosition::default();
        loop {
            let next = next_message(&self.client, &mut lines);
            let next = match self.assembler.due() {
                // Cancel safe: no part of a message is lost.
                Some(due) => tokio::time::timeout_at(due.into(), next).await,
                None => Ok(next.await),
            };
            let whole = match next {
                Ok(Ok(Some(line))) if again.skips(&line) => Vec::new(),
                Ok(Ok(Some(line))) => {
                    self.position.note(&line);
                    match self.main == MainOutput::Pieces && line.container == "main" {
                        true => vec![line],
                        false => Vec::from_iter(self.assembler.add(line, Instant::now())),
                    }
                }
                Ok(Ok(None)) => return Ok(()),
                Ok(Err(status)) if is_transient(&status) => {
                    (lines, again) = (self.open().await?, self.position.clone());
                    Vec::new()
                }
                Ok(Err(status)) => return Err(status),
                Err(_) => self.assembler.take_due(Instant::now()),
            };
            self.send(whole).await;
        }
    }

    async fn send(&mut self, lines: Vec<v1::LogLine>) {
        for line in lines {
            // Fails only if the stream was dropped, which also ends this task.
            let _ = self.to.send(Ok(line)).await;
        }
    }

    /// Opens the stream shortly before the last line. A whole run is read from its start instead, because its attempts
    /// are not read in the order of time.
    async fn open(&mut self) -> Result<Streaming<v1::LogLine>, Status> {
        let is_whole_run = self.request.run.is_some() && self.request.tail.is_none();
        let mut request = self.request.clone();
        if let Some(since) = self.position.resume_unix_ms().filter(|_| !is_whole_run) {
            (request.tail, request.since_unix_ms) = (None, Some(since));
        }
        let (lost, mut reported) = (Instant::now(), String::new());
        loop {
            match self.client.logs(request.clone()).await {
                Ok(lines) => return Ok(lines.into_inner()),
                Err(status) if is_transient(&status) && lost.elapsed() < RECONNECT_TIMEOUT => {
                    if reported != status.message() {
                        status.message().clone_into(&mut reported);
                        eprint(&format!("waiting for a server: {reported}\n"));
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(status) => return Err(status),
            }
        }
    }
}
