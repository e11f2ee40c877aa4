//! Proposals for the actions on nodes.
//!
//! Servers have no dry run of a drain. The forecast covers volumes, required labels and paused rollouts. The room on
//! other nodes and the other placement rules are left to the scheduler, and the forecast says so.

use client::{
    Client, Error,
    query::{self, StatusQuery},
    status::{ClusterStatus, NodeView, ServiceView},
    text::{count, one_line},
    volumes::{self, Listing, VolumeView},
};
use maud::{Markup, html};
use model::{Mode, NodeReadiness, OnDrain, Replica, RolloutPhase, Scheduling};
use proto::v1::{
    self,
    change_node_request::{Change, Drain, Uncordon},
};

use super::{
    proposal::{Effect, Input, Plan, Proposal, Request, fingerprint, number},
    verb::NodeVerb,
};
use crate::{urls, visit::not_found, widgets};

/// A year.
const MAX_DEADLINE_MINUTES: u32 = 525_600;

/// What a drain does with the replicas of one service. The order is that of the table: obstacles come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Stays(&'static str),
    Moves(&'static str),
    Ends(&'static str),
}

pub(super) async fn propose(client: &mut Client, verb: NodeVerb, input: &Input) -> Result<Proposal, Error> {
    let status = query::status(client, StatusQuery::all()).await?;
    let named = input.node.as_deref().unwrap_or_default();
    let by_id = status.nodes.iter().find(|found| found.node.info.id.to_string() == named);
    let node = by_id.map_or_else(|| query::require_node(&status, named).map_err(not_found), Ok)?;
    let id = node.node.info.id.to_string();
    let is_ambiguous = status.nodes.iter().filter(|other| other.name() == node.name()).count() > 1;
    let name = if is_ambiguous { id.clone() } else { node.name().to_owned() };
    let mut arguments = vec!["node".to_owned(), verb.label().to_lowercase(), name];
    let planned = match (verb.obstacle(node), verb) {
        (Some(obstacle), _) => Err(obstacle.to_owned()),
        (None, NodeVerb::Uncordon) => Ok((Change::Uncordon(Uncordon {}), uncordon(node))),
        (None, NodeVerb::Drain) => {
            let listing = volumes::list(client, None).await?;
            options(input, &mut arguments).map(|options| {
                let effect = drain(&status, &listing, node, &options);
                (Change::Drain(options), effect)
            })
        }
    };
    let services = status.services.iter().filter(|found| !found.service.spec.is_job());
    let here = services.filter(|found| replicas_on(found, node).next().is_some());
    let here: Vec<_> = here.map(|found| &found.service.key).filter(|_| verb == NodeVerb::Drain).collect();
    let title = format!("{} node {}", verb.label(), node.name());
    Ok(Proposal {
        page: urls::node(node.name()),
        state: fingerprint((&id, &node.node.scheduling, here)),
        controls: (verb == NodeVerb::Drain && verb.obstacle(node).is_none()).then(|| controls(input)),
        plan: planned.map(|(change, effect)| {
            let request = Request::ChangeNode(v1::ChangeNodeRequest { node: id, change: Some(change) });
            Plan { effect, arguments, button: title.clone(), request }
        }),
        title,
    })
}

/// Reads the options of a drain, and appends them to the arguments of the command.
fn options(input: &Input, arguments: &mut Vec<String>) -> Result<Drain, String> {
    let filled = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
    let minutes = filled(&input.deadline).map(|text| number(&text, "the minutes", 1..=MAX_DEADLINE_MINUTES));
    let (minutes, reason) = (minutes.transpose()?, filled(&input.reason));
    if reason.as_ref().is_some_and(|reason| one_line(reason) != *reason) {
        return Err("Enter the reason as one line without control characters.".to_owned());
    }
    arguments
        .extend(minutes.into_iter().flat_map(|minutes| ["--deadline".to_owned(), format!("{minutes}m")]));
    // As one word, because the reason can begin with a hyphen.
    arguments.extend(reason.iter().map(|reason| format!("--reason={reason}")));
    Ok(Drain { within_ms: minutes.map(|minutes| u64::from(minutes) * 60_000), reason })
}

fn controls(input: &Input) -> Markup {
    html! {
        label {
            "Deadline in minutes (optional)"
            input name="deadline" type="number" min="1" max=(MAX_DEADLINE_MINUTES) value=[&input.deadline];
        }
        label { "Reason (optional)" input name="reason" type="text" value=[&input.reason]; }
    }
}

fn uncordon(node: &NodeView) -> Effect {
    let mut effect =
        Effect::of("The node gets new replicas again, including those of global services.".to_owned());
    if matches!(node.node.scheduling, Scheduling::Draining { .. }) && node.replicas > 0 {
        effect
            .sentences
            .push(format!("Ends the drain, with {} still on the node.", count(node.replicas, "replica")));
    }
    effect
        .sentences
        .push("Replicas that have left do not return; `wharf rebalance -A` spreads them.".to_owned());
    effect
}

fn drain(status: &ClusterStatus, listing: &Listing, node: &NodeView, options: &Drain) -> Effect {
    let here = |found| replicas_on(found, node).collect::<Vec<_>>();
    let rows = status.services.iter().map(|found| (found, here(found))).filter(|(_, here)| !here.is_empty());
    let mut rows: Vec<_> =
        rows.map(|(found, here)| (fate(status, listing, node, found), found, here)).collect();
    rows.sort_by_key(|(fate, ..)| *fate);
    let total = |is_meant: fn(&Fate) -> bool| {
        rows.iter().filter(|(fate, ..)| is_meant(fate)).map(|(.., here)| here.len() as u64).sum::<u64>()
    };
    let (moving, staying) =
        (total(|fate| matches!(fate, Fate::Moves(_))), total(|fate| matches!(fate, Fate::Stays(_))));
    let mut effect = Effect::of(format!("Moves {moving} of {}.", count(total(|_| true), "replica")));
    effect.sentences.push("The node gets no new replicas.".to_owned());
    effect.sentences.extend(
        (moving > 0).then(|| {
            "A replica moves only if another node has room and meets its placement rules.".to_owned()
        }),
    );
    let end = match options.within_ms {
        Some(ms) => format!("After {} min, all that remain stop without a replacement.", ms / 60_000),
        None => "Without a deadline, a replica that cannot move keeps running.".to_owned(),
    };
    effect.sentences.push(end);
    effect.warnings.extend((staying > 0).then(|| format!("{} cannot move.", count(staying, "replica"))));
    effect.warnings.extend(
        node.node
            .down_since
            .map(|_| "The node is down. Its volumes can be moved only when it is back.".to_owned()),
    );
    let volumes: Vec<&VolumeView> = listing.volumes.iter().filter(|one| is_on(one, node)).collect();
    let row = |(fate, found, here): &(Fate, &ServiceView, Vec<&Replica>)| {
        let (Fate::Stays(words) | Fate::Moves(words) | Fate::Ends(words)) = fate;
        [widgets::service_link(&found.service.key), html! { (here.len()) }, widgets::message(words)]
    };
    let volume = |volume: &&VolumeView| {
        let key = &volume.volume.key;
        let words = match is_moved(status, volume) && node.node.down_since.is_none() {
            true => "Is copied as soon as another node can take it.".to_owned(),
            false => format!("Stays. `wharf volume move {key}` moves it."),
        };
        [html! { strong { (key) } }, widgets::message(&words)]
    };
    effect.details = Some(html! {
        @if !rows.is_empty() { (widgets::table(["Service", "Replicas", "Effect"], rows.iter().map(row))) }
        @if !volumes.is_empty() { (widgets::table(["Volume", "Effect"], volumes.iter().map(volume))) }
    });
    effect
}

fn replicas_on<'a>(found: &'a ServiceView, node: &NodeView) -> impl Iterator<Item = &'a Replica> + use<'a> {
    let id = Some(node.node.info.id);
    let replicas = found.all_replicas().map(|view| &view.replica);
    replicas.filter(move |replica| replica.node == id && replica.desired != model::Desired::Stopped)
}

fn is_on(volume: &VolumeView, node: &NodeView) -> bool {
    volume.volume.current.node == node.node.info.id
}

/// Whether a user of the volume has `onDrain: move`.
fn is_moved(status: &ClusterStatus, volume: &VolumeView) -> bool {
    let mut services = status.services.iter().map(|found| &found.service);
    services.any(|service| service.spec.on_drain == OnDrain::Move && is_used_by(volume, &service.key))
}

fn is_used_by(volume: &VolumeView, key: &model::ServiceKey) -> bool {
    volume.volume.key.namespace == key.namespace && volume.users().contains(key.name.as_str())
}

fn fate(status: &ClusterStatus, listing: &Listing, node: &NodeView, found: &ServiceView) -> Fate {
    let service = &found.service;
    let volumes = listing.volumes.iter().filter(|one| is_on(one, node) && is_used_by(one, &service.key));
    let volumes: Vec<&VolumeView> = volumes.collect();
    let can_take = |other: &NodeView| {
        other.node.info.id != node.node.info.id
            && other.node.scheduling == Scheduling::Open
            && other.readiness != NodeReadiness::Down
            && service.spec.placement.lacking(&other.labels).is_none()
    };
    match service.spec.mode {
        Mode::Global => Fate::Ends("Stops after all other replicas have left."),
        _ if replicas_on(found, node).all(|replica| replica.run.is_some()) => {
            Fate::Ends("The drain waits until the run has ended.")
        }
        _ if !volumes.is_empty() && !volumes.iter().any(|volume| is_moved(status, volume)) => {
            Fate::Stays("Cannot move: its volumes are on this node, and it has no `onDrain: move`.")
        }
        _ if !volumes.is_empty() && node.node.down_since.is_some() => {
            Fate::Stays("Cannot move: its volumes cannot be copied while the node is down.")
        }
        _ if !status.nodes.iter().any(can_take) => Fate::Stays("Cannot move: no other node can take it."),
        _ if matches!(service.rollout.phase, RolloutPhase::Paused { .. }) => {
            Fate::Stays("Cannot move while its rollout is paused.")
        }
        _ if !volumes.is_empty() => {
            Fate::Moves("Moves with its volumes, and stops for the last part of the copy.")
        }
        Mode::Replicated | Mode::Job(_) => Fate::Moves("Is replaced if another node can take it."),
    }
}
