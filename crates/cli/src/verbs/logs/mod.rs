//! `wharf logs`: prints the logs of all selected replicas.
//!
//! Without `--follow`, lines are sorted by time. With it, they are printed as they arrive, and reading resumes at
//! another server if the connection breaks.

mod line_assembler;
mod style;

use std::time::{Duration, Instant};

use client::{
    Client, query,
    watch::{RECONNECT_TIMEOUT, is_transient, next_message},
};
use model::ServiceKey;
use proto::{position::LogPosition, v1};
use tonic::{Status, Streaming};

use self::{line_assembler::LineAssembler, style::Style};
use crate::{
    args::{self, Global, Tail},
    exit::{Code, Failure},
    lookup,
    output::{clock, eprint, print_raw},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(client: &mut Client, global: &Global, mut args: args::Logs) -> Result<Code, Failure> {
    lookup::settle(client, &mut args.targets).await;
    let request = request(global, &args)?;
    let lines = match client.logs(request.clone()).await {
        Ok(lines) => lines.into_inner(),
        Err(status) => return Err(refused(client, global, &args, status).await),
    };
    let style = Style::new(&args, &global.namespace);
    if args.follow { follow(client, request, lines, &style).await } else { read(lines, &style).await }
}

fn request(global: &Global, args: &args::Logs) -> Result<v1::LogsRequest, Failure> {
    let mut targets = args.targets.iter().map(|target| v1::LogsTarget {
        service: Some((&target.key(&global.namespace)).into()),
        replica: target.selector(),
    });
    let first = targets.next();
    let mut replica = first.as_ref().and_then(|first| first.replica);
    if let Some(id) = args.replica {
        if args.targets.len() != 1 || replica.is_some() {
            let help = format!("for example `wharf logs web --replica {id}`");
            return Err(Failure::new("--replica requires exactly one service").help(help));
        }
        replica = Some(v1::ReplicaSelector { replica: Some(v1::replica_selector::Replica::Id(id.0)) });
    }
    let service = first.and_then(|first| first.service);
    let service =
        service.unwrap_or(v1::ServiceKey { namespace: global.namespace.to_string(), name: String::new() });
    let mut others: Vec<v1::LogsTarget> = targets.collect();
    let (mut name, mut replica) = (service.name.clone(), replica);
    // Servers of earlier versions ignore these fields and would return other lines. They refuse requests without a
    // service.
    if !name.is_empty() && (args.revision.is_some() || !others.is_empty()) {
        others.insert(0, v1::LogsTarget { service: Some(service.clone()), replica: replica.take() });
        name.clear();
    }
    Ok(v1::LogsRequest {
        namespace: service.namespace,
        service: name,
        replica,
        container: args.container.clone(),
        follow: args.follow,
        tail: args.tail.and_then(Tail::limit),
        since_unix_ms: args.since.map(|since| since.moment(clock::now()).0),
        previous: args.previous,
        revision: args.revision,
        others,
        labels: args.selector.labels.iter().cloned().collect(),
    })
}

/// Prints all lines, sorted by time, because the lines of several replicas arrive interleaved.
async fn read(mut lines: Streaming<v1::LogLine>, style: &Style) -> Result<Code, Failure> {
    let (mut assembler, mut all) = (LineAssembler::default(), Vec::new());
    let ended = loop {
        match lines.message().await {
            Ok(Some(line)) => all.extend(assembler.add(line, Instant::now())),
            Ok(None) => break Ok(Code::Done),
            Err(status) => break Err(status.into()),
        }
    };
    // Print the received lines also if the stream broke.
    all.extend(assembler.rest());
    all.sort_by_key(|line| line.unix_ns);
    all.iter().try_for_each(|line| print_raw(&style.render(line)))?;
    ended
}

/// Prints lines as they arrive. If the server fails or is no longer the leader, another one continues.
async fn follow(
    client: &mut Client,
    request: v1::LogsRequest,
    mut lines: Streaming<v1::LogLine>,
    style: &Style,
) -> Result<Code, Failure> {
    let (mut assembler, mut position) = (LineAssembler::default(), LogPosition::default());
    let mut again = LogPosition::default();
    let print = |line: v1::LogLine| print_raw(&style.render(&line));
    loop {
        let next = match assembler.due() {
            // Cancel safe: no part of a message is lost.
            Some(due) => tokio::time::timeout_at(due.into(), next_message(client, &mut lines)).await,
            None => Ok(next_message(client, &mut lines).await),
        };
        match next {
            Ok(Ok(Some(line))) => {
                if !again.skips(&line) {
                    position.note(&line);
                    assembler.add(line, Instant::now()).map_or(Ok(()), print)?;
                }
            }
            Ok(Ok(None)) => break,
            Ok(Err(status)) if is_transient(&status) => {
                lines = reopen(client, &request, &position, status).await?;
                again = position.clone();
            }
            Ok(Err(status)) => return Err(status.into()),
            Err(_) => assembler.take_due(Instant::now()).into_iter().try_for_each(print)?,
        }
    }
    assembler.rest().into_iter().try_for_each(print)?;
    Ok(Code::Done)
}

async fn reopen(
    client: &mut Client,
    request: &v1::LogsRequest,
    position: &LogPosition,
    mut why: Status,
) -> Result<Streaming<v1::LogLine>, Failure> {
    let request = match position.resume_unix_ms() {
        Some(since) => v1::LogsRequest { tail: None, since_unix_ms: Some(since), ..request.clone() },
        None => request.clone(),
    };
    let lost = Instant::now();
    while lost.elapsed() < RECONNECT_TIMEOUT {
        match client.logs(request.clone()).await {
            Ok(lines) => return Ok(lines.into_inner()),
            Err(status) if is_transient(&status) => {
                if why.message() != status.message() {
                    eprint(&format!("waiting for a server: {}\n", status.message()));
                }
                why = status;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(status) => return Err(status.into()),
        }
    }
    Err(why.into())
}

async fn refused(client: &mut Client, global: &Global, args: &args::Logs, status: Status) -> Failure {
    let keys: Vec<ServiceKey> = args.targets.iter().map(|target| target.key(&global.namespace)).collect();
    let is_past = args.previous || args.revision.is_some() || args.replica.is_some();
    for (target, key) in args.targets.iter().zip(&keys) {
        if let (Some(slot), false) = (target.slot, is_past)
            && let Ok(found) = query::service(client, key).await
            && let Err(error) = query::require_slot(&found, slot)
        {
            return error.into();
        }
    }
    query::explain_refusal(client, &keys, status).await.into()
}
