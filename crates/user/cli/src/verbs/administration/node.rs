//! `wharf node`: cordons, drains, labels, reserves and removes nodes.

use client::{
    Client, nodes,
    query::{self, StatusQuery},
    status::{ClusterStatus, NodeView},
    text::count,
    wait::drain,
};
use proto::{
    reason::reason,
    v1::{
        self, Reason,
        change_node_request::{Change, Cordon, Drain, Label, Remove, Reserve, Uncordon},
    },
};

use crate::{
    args,
    exit::{Code, Failure},
    output::{eprint, progress::Progress, say},
    wait::Driver,
};

pub async fn run(client: &mut Client, verb: args::Node) -> Result<Code, Failure> {
    let (nodes, change, done) = match verb {
        args::Node::Cordon(args::Cordon { nodes, reason }) => {
            (nodes, Change::Cordon(Cordon { reason }), "cordoned")
        }
        args::Node::Uncordon(args::Uncordon { nodes }) => {
            (nodes, Change::Uncordon(Uncordon {}), "uncordoned")
        }
        args::Node::Reserve { node, purpose } => {
            let change = Change::Reserve(Reserve { purpose: Some(purpose.to_string()) });
            let name = change_node(client, &node, change).await?;
            say(format_args!("node {name} reserved for {purpose}"));
            eprint(&format!("replicas without `placement: {{reserved: {purpose}}}` move to other nodes\n"));
            return Ok(Code::Done);
        }
        args::Node::Unreserve { node } => {
            (vec![node], Change::Reserve(Reserve { purpose: None }), "is no longer reserved")
        }
        args::Node::Drain(drain) => return self::drain(client, drain).await,
        args::Node::Rm { nodes, force, ignore_not_found } => {
            return remove(client, nodes, force, ignore_not_found).await;
        }
        args::Node::Label(label) => {
            let node = label.node.clone();
            let (set, unset) = label.sorted();
            let unset = unset.into_iter().collect();
            (vec![node], Change::Label(Label { set: set.into_iter().collect(), unset }), "labelled")
        }
    };
    for node in nodes {
        let name = change_node(client, &node, change.clone()).await?;
        say(format_args!("node {name} {done}"));
    }
    if matches!(change, Change::Uncordon(_) | Change::Reserve(_)) {
        suggest_rebalancing(client).await;
    }
    Ok(Code::Done)
}

/// Mentions `wharf rebalance` if it would move replicas. Errors are ignored, because the node has been changed.
async fn suggest_rebalancing(client: &mut Client) {
    let Ok(moves) = super::rebalance::possible_moves(client).await else { return };
    let free = moves.iter().filter(|planned| planned.obstacle.is_none()).count();
    if free > 0 {
        let replicas = count(free as u64, "replica");
        eprint(&format!("`wharf rebalance -A` would move {replicas} to spread the services evenly\n"));
    } else if !moves.is_empty() {
        eprint(
            "services are spread unevenly; `wharf rebalance -A --dry-run` shows how to move their replicas\n",
        );
    }
}

/// Removes nodes by their IDs, so that the server recognises a request that is retried because its answer was lost.
async fn remove(
    client: &mut Client,
    nodes: Vec<String>,
    force: bool,
    ignore_not_found: bool,
) -> Result<Code, Failure> {
    let known = query::status(client, StatusQuery::nodes()).await?.nodes;
    for node in nodes {
        let bare = node.strip_prefix("node/").unwrap_or(&node);
        let id = |known: &NodeView| known.node.info.id.to_string();
        let named: Vec<&NodeView> = known.iter().filter(|known| known.name() == bare).collect();
        let (asked, name) = match named.as_slice() {
            [one] => (id(one), one.name().to_owned()),
            [] if ignore_not_found && !known.iter().any(|known| id(known) == bare) => {
                say(format_args!("there is no node {bare}"));
                continue;
            }
            // Either an ID, or a name that is unknown or ambiguous. The server returns the appropriate error.
            [..] => (bare.to_owned(), bare.to_owned()),
        };
        change_node(client, &asked, Change::Remove(Remove { force })).await?;
        say(format_args!("node {name} removed"));
    }
    Ok(Code::Done)
}

pub(crate) async fn drain(client: &mut Client, drain: args::Drain) -> Result<Code, Failure> {
    let args::Drain { nodes, deadline, reason, move_volumes, ending, timeout, .. } = drain;
    let within_ms = deadline.map(|deadline| deadline.as_millis() as u64);
    let change = Change::Drain(Drain { within_ms, reason, moves_volumes: move_volumes });
    for node in &nodes {
        let name = change_node(client, node, change.clone()).await?;
        say(format_args!("node {name} is being drained"));
    }
    if !ending.waits() {
        return Ok(Code::Done);
    }
    let bare: Vec<String> =
        nodes.iter().map(|node| node.strip_prefix("node/").unwrap_or(node).to_owned()).collect();
    let judge =
        async |client: &mut Client, answer: &ClusterStatus| drain::evaluate(client, answer, &bare).await;
    let overdue = "not drained within the timeout; the drain continues";
    let continues = "the drain continues, and can be cancelled with `wharf node uncordon`";
    let waiting =
        async |driver: &mut Driver| driver.watch(client, StatusQuery::all(), &bare, overdue, judge).await;
    let mut driver = Driver::new(Progress::new(), timeout);
    driver.names_kills = true;
    driver.until_ctrl_c(continues, waiting).await
}

/// Sends the change, and returns the name of the node.
async fn change_node(client: &mut Client, node: &str, change: Change) -> Result<String, Failure> {
    let node = node.strip_prefix("node/").unwrap_or(node).to_owned();
    let request = v1::ChangeNodeRequest { node: node.clone(), change: Some(change) };
    let needs_node = !matches!(request.change, Some(Change::Remove(_)));
    let mut answer = client.change_node(request.clone()).await;
    let is_unknown = answer.as_ref().is_err_and(|status| reason(status) == Some(Reason::NotFound));
    if needs_node && is_unknown && query::status(client, StatusQuery::nodes()).await?.nodes.is_empty() {
        // The cluster has just started, and its agents have not connected yet.
        nodes::wait_until_known(client).await?;
        answer = client.change_node(request).await;
    }
    match answer {
        Ok(answer) => Ok(answer.into_inner().name),
        Err(status) if reason(&status) == Some(Reason::NotFound) => {
            Err(query::no_such_node(&query::status(client, StatusQuery::nodes()).await?, &node).into())
        }
        // `Invalid` has the exit code for invalid manifests, which does not apply here.
        Err(status) if reason(&status) == Some(Reason::Invalid) => Err(Failure::new(status.message())),
        Err(status) => Err(status.into()),
    }
}
