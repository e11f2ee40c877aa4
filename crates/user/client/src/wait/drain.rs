//! Judges whether drained nodes are empty, and explains what delays them.

use model::{Attempt, Mode, Scheduling, WaitingOn};

use super::{Outcome, Step, Verdict, rollouts::conversion_advice};
use crate::{
    Client, Error,
    status::{ClusterStatus, NodeView, ReplicaView, ServiceView, Waiting},
    text::count,
    volumes::{self, Listing, VolumeView},
};

/// Returns a verdict for each name or id. It lists the volumes only for nodes without replicas.
pub async fn evaluate(
    client: &mut Client,
    answer: &ClusterStatus,
    nodes: &[String],
) -> Result<Vec<Verdict>, Error> {
    let mut verdicts = Vec::new();
    for node in nodes {
        verdicts.push(of_node(client, answer, node).await?);
    }
    Ok(verdicts)
}

async fn of_node(client: &mut Client, answer: &ClusterStatus, named: &str) -> Result<Verdict, Error> {
    let is_meant = |node: &&NodeView| node.name() == named || node.node.info.id.to_string() == named;
    let Some(node) = answer.nodes.iter().find(is_meant) else {
        return Ok(Verdict::Ended(Outcome::Superseded, "was removed in the meantime".to_owned()));
    };
    Ok(match node.node.scheduling {
        Scheduling::Draining { .. } if node.replicas == 0 => {
            volumes_left(&volumes::list_again(client, None).await?, node)
        }
        Scheduling::Draining { .. } => Verdict::Open(replicas_left(answer, node), None),
        Scheduling::Open | Scheduling::Cordoned { .. } => {
            Verdict::Ended(Outcome::Superseded, "was uncordoned, which cancelled the drain".to_owned())
        }
    })
}

/// Waits for the volumes that the drain moves from a node without replicas, and then names those that stay.
fn volumes_left(listing: &Listing, node: &NodeView) -> Verdict {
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
        let detail = Some(format!("{}: {state}", first.volume.key));
        return Verdict::Open(Step { headline, detail }, None);
    }
    if node.is_in_dns {
        let headline = "waiting until DNS leads no visitors to it".to_owned();
        let detail = Some("that takes one TTL; `wharf proxy dns ls` shows the records".to_owned());
        return Verdict::Open(Step { headline, detail }, None);
    }
    let names: Vec<String> = staying.iter().map(|shown| shown.volume.key.to_string()).collect();
    let names = names.join(", ");
    let text = match staying.first().map(|shown| (&shown.volume.key, shown.volume.is_host_folder())) {
        None => "is drained".to_owned(),
        Some((first, true)) => format!(
            "is drained, but still has the data of {names}; `wharf volume convert {first}` lets that folder move"
        ),
        Some((first, false)) => format!(
            "is drained, but still has the data of {names}; `wharf volume move {first}` moves a volume"
        ),
    };
    Verdict::Ended(Outcome::Done, text)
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
        if !reason.volumes.is_empty() && reason.cordoned > 0 {
            let advice = conversion_advice(reason);
            return Some(format!("{key}: {text}{advice}; --move-volumes moves all but the folders of the host"));
        }
        let advice = "; it stays until you add a node; `wharf node drain --deadline` stops it without a replacement, \
                      which can cost a quorum";
        Some(format!("{key}: {text}{}", if reason.excluded.is_empty() { "" } else { advice }))
    })
}
