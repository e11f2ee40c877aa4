//! `wharf node drain --wait`: waits until nodes are empty, and shows what delays them.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use client::{
    Client,
    query::StatusQuery,
    status::{ClusterStatus, NodeView, ReplicaView, ServiceView, Waiting},
    text::count,
    volumes::{self, Listing, VolumeView},
    watch::StatusWatch,
};
use model::{Attempt, Mode, Scheduling, WaitingOn};

use crate::{
    exit::{Code, Failure},
    output::{
        eprint,
        progress::{Progress, Step},
    },
    signals::Signals,
};

/// The progress of one node.
enum NodeProgress {
    Open(Step),
    Ended(Code, String),
}

/// Waits until all nodes are empty. Ctrl-C ends only the waiting, not the drain.
pub async fn wait(client: &mut Client, nodes: &[String], timeout: Duration) -> Result<Code, Failure> {
    // Listens before the first request, so that Ctrl-C never ends the process itself.
    let mut interrupt = Signals::ctrl_c()?;
    tokio::select! {
        code = follow(client, nodes, timeout) => code,
        _ = interrupt.next() => {
            eprint("\nstopped waiting; the drain continues, and can be cancelled with `wharf node uncordon`\n");
            Ok(Code::Interrupted)
        }
    }
}

async fn follow(client: &mut Client, nodes: &[String], timeout: Duration) -> Result<Code, Failure> {
    let deadline = Instant::now() + timeout;
    let mut watching = StatusWatch::after_change(client, &StatusQuery::all());
    let mut progress = Progress::new();
    let mut open: BTreeSet<&String> = nodes.iter().collect();
    let (mut worst, mut last, mut checked) = (Code::Done, None, Instant::now());
    while !open.is_empty() {
        let pause = deadline.saturating_duration_since(Instant::now()).min(Progress::TICK);
        match tokio::time::timeout(pause, watching.next()).await {
            Ok(answer) => last = Some(answer?),
            Err(_) if Instant::now() >= deadline => {
                for node in std::mem::take(&mut open) {
                    progress.end(node, false, "not drained within the timeout; the drain continues");
                }
                return Ok(Code::DeadlinePassed);
            }
            // The status does not change while the volumes of a stopped service move.
            Err(_) if checked.elapsed() >= volumes::POLL_INTERVAL => {}
            Err(_) => {
                progress.tick();
                continue;
            }
        }
        let Some(answer) = &last else { continue };
        checked = Instant::now();
        for node in open.clone() {
            match node_progress(client, answer, node).await? {
                NodeProgress::Open(step) => progress.show(node, &step),
                NodeProgress::Ended(code, text) => {
                    open.remove(node);
                    worst = worst.max(code);
                    progress.end(node, code == Code::Done, &text);
                }
            }
        }
    }
    Ok(worst)
}

async fn node_progress(
    client: &mut Client,
    answer: &ClusterStatus,
    named: &str,
) -> Result<NodeProgress, Failure> {
    let is_meant = |node: &&NodeView| node.name() == named || node.node.info.id.to_string() == named;
    let Some(node) = answer.nodes.iter().find(is_meant) else {
        return Ok(NodeProgress::Ended(Code::Superseded, "was removed in the meantime".to_owned()));
    };
    Ok(match node.node.scheduling {
        Scheduling::Draining { .. } if node.replicas == 0 => {
            volumes_left(&volumes::list_again(client, None).await?, node)
        }
        Scheduling::Draining { .. } => NodeProgress::Open(replicas_left(answer, node)),
        Scheduling::Open | Scheduling::Cordoned { .. } => {
            NodeProgress::Ended(Code::Superseded, "was uncordoned, which cancelled the drain".to_owned())
        }
    })
}

/// Waits for the volumes that the drain moves from a node without replicas, and then names those that stay.
fn volumes_left(listing: &Listing, node: &NodeView) -> NodeProgress {
    let there = listing.volumes.iter().filter(|shown| shown.volume.current.node == node.node.info.id);
    // The data on a node that is down cannot be read.
    let is_up = node.node.down_since.is_none();
    let (moving, staying): (Vec<&VolumeView>, Vec<&VolumeView>) =
        there.partition(|shown| shown.is_moved_by_drain && is_up);
    if let Some(first) = moving.first() {
        let state = first
            .transfer
            .as_ref()
            .map_or_else(|| "waiting for a node to take it".to_owned(), |_| first.state());
        let headline = format!("{} left", count(moving.len() as u64, "volume"));
        return NodeProgress::Open(Step { headline, detail: Some(format!("{}: {state}", first.volume.key)) });
    }
    let names: Vec<String> = staying.iter().map(|shown| shown.volume.key.to_string()).collect();
    let text = match names.first() {
        None => "is drained".to_owned(),
        Some(first) => format!(
            "is drained, but still has the data of {}; `wharf volume move {first}` moves a volume",
            names.join(", ")
        ),
    };
    NodeProgress::Ended(Code::Done, text)
}

/// Describes the replicas on a node, and the obstacle that most likely needs a decision of the user.
fn replicas_left(answer: &ClusterStatus, node: &NodeView) -> Step {
    let is_there = |view: &&ReplicaView| view.replica.node == Some(node.node.info.id);
    let there = answer.services.iter().filter(|found| found.replicas.iter().any(|view| is_there(&view)));
    let (global, others): (Vec<_>, Vec<_>) = there.partition(|found| found.service.spec.mode == Mode::Global);
    let mut headline = format!("{} left", count(node.replicas, "replica"));
    let last = global.iter().flat_map(|found| &found.replicas).filter(is_there).count();
    if last > 0 {
        headline += &format!(" ({last} of global services, which stop last)");
    }
    let mut runs = answer.services.iter().filter_map(|found| {
        let is_open = |attempt: &Attempt| attempt.node == Some(node.node.info.id) && attempt.end.is_none();
        let run = found.service.runs.active().find(|run| run.attempts.iter().any(is_open))?;
        let (key, label, number) = (&found.service.key, run.label(), run.number);
        Some(format!(
            "{key}: waiting for the end of {label}; `wharf job cancel {key} --run {number}` stops it"
        ))
    });
    let first =
        |found: &&ServiceView| Some(format!("{}: {}", found.service.key, found.waiting_on.first()?.text));
    let stuck = others.iter().find_map(|found| without_a_node(found));
    Step { headline, detail: stuck.or_else(|| runs.next()).or_else(|| others.iter().find_map(first)) }
}

/// Explains why no other node takes a replica of the service, if that is so.
fn without_a_node(found: &ServiceView) -> Option<String> {
    let key = &found.service.key;
    found.waiting_on.iter().find_map(|Waiting { on, text }| {
        if matches!(on, WaitingOn::Transfer { .. }) && found.service.spec.placement.one_per.is_some() {
            return Some(format!("{key}: {text}"));
        }
        let WaitingOn::Placement { reason, .. } = on else { return None };
        let advice = "; it stays until you add a node; `wharf node drain --deadline` stops it without a replacement, \
                      which can cost a quorum";
        Some(format!("{key}: {text}{}", if reason.excluded.is_empty() { "" } else { advice }))
    })
}
