//! `wharf rebalance`: moves replicas so that each service is spread evenly over the nodes.
//!
//! The leader plans and executes the moves. This command prints them, and waits for their end.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use client::{
    Client, namespaces,
    query::{self, StatusQuery},
    status::{ClusterStatus, decoded},
    text::{count, lines, one_line},
    views::Metadata,
    volumes,
    wait::{Outcome, moves::evaluate},
};
use model::ServiceKey;
use owo_colors::OwoColorize;
use proto::v1;
use serde::Serialize;

use crate::{
    args::{self, Global, Output},
    connect::connect,
    exit::{Code, Failure},
    lookup,
    output::{be_quiet, print, progress::Progress, say},
    wait::Driver,
};

/// The move of one slot to another node.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Move {
    #[serde(skip)]
    service: ServiceKey,
    /// The service.
    metadata: Metadata,
    slot: u32,
    from: String,
    to: String,
    /// The reason why the replica stays, with the remedy.
    pub obstacle: Option<String>,
    status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    /// A dry run has found the move.
    Planned,
    Blocked,
    Moving,
    Moved,
    Failed,
}

impl Move {
    fn read(wire: v1::rebalance_response::Move, dry_run: bool) -> Result<Move, Failure> {
        let v1::rebalance_response::Move { service, slot, from_node_name: from, to_node_name: to, obstacle } =
            wire;
        let service: ServiceKey = decoded(service.unwrap_or_default().try_into())?;
        let status = match (&obstacle, dry_run) {
            (Some(_), _) => Status::Blocked,
            (None, true) => Status::Planned,
            (None, false) => Status::Moving,
        };
        let metadata = Metadata::new(&service.name, &service.namespace);
        Ok(Move { service, metadata, slot, from, to, obstacle, status })
    }

    /// Returns the name of the replica, such as `shop/web.2`.
    fn name(&self) -> String {
        format!("{}.{}", self.service, self.slot)
    }

    fn describe(&self) -> String {
        let (name, Move { from, to, .. }) = (self.name(), self);
        match &self.obstacle {
            Some(obstacle) => format!("{name} stays on {from} instead of moving to {to}: {obstacle}"),
            None => format!("{name} will move from {from} to {to}"),
        }
    }
}

pub async fn run(global: &Global, args: args::Rebalance) -> Result<Code, Failure> {
    let output = &args.format.output;
    let is_for_people = !output.is_data() && *output != Output::Name;
    if !is_for_people {
        be_quiet();
    }
    let client = &mut connect(global).await?;
    let mut moves = Vec::new();
    for (namespace, services) in selection(client, global, &args).await? {
        let names = services.iter().map(|key| key.name.to_string()).collect();
        let request =
            v1::RebalanceRequest { namespace, services: names, dry_run: args.dry_run, volumes: args.volumes };
        let answer = match client.rebalance(request).await {
            Ok(answer) => answer.into_inner(),
            Err(status) => {
                return Err(query::explain_refusal(client, &Vec::from_iter(services), status).await.into());
            }
        };
        for wire in answer.moves {
            let planned = Move::read(wire, args.dry_run)?;
            // The result of a dry run and the obstacles are also printed with `--quiet`.
            match is_for_people && planned.status != Status::Moving {
                true => print(&lines([planned.describe()]))?,
                false => say(one_line(&planned.describe())),
            }
            moves.push(planned);
        }
    }
    let blocked = moves.iter().filter(|planned| planned.status == Status::Blocked).count();
    if moves.is_empty() {
        say("nothing moves: the replicas are spread as evenly as their rules and the nodes allow");
    } else if blocked == moves.len() {
        say(format_args!("nothing moves: {} cannot be moved", count(blocked as u64, "replica")));
    } else if args.dry_run {
        say("dry run: nothing was changed".dimmed());
    }
    let waits = !args.no_wait && moves.iter().any(|planned| planned.status == Status::Moving);
    let code = if waits { wait(client, &mut moves, args.timeout).await? } else { Code::Done };
    if !is_for_people {
        let moving = moves.iter().filter(|planned| planned.obstacle.is_none());
        print(&output.render(&moves, || lines(moving.map(Move::name)))?)?;
    }
    Ok(code)
}

/// Waits until all moves have ended, and sets their status.
async fn wait(client: &mut Client, moves: &mut [Move], timeout: Duration) -> Result<Code, Failure> {
    let open = || moves.iter().filter(|planned| planned.status == Status::Moving);
    let query = StatusQuery::named(open().map(|it| &it.service));
    let judge = async |client: &mut Client, answer: &ClusterStatus| {
        let has_volumes = answer.services.iter().any(|it| !it.service.spec.template.volumes().is_empty());
        let listing = if has_volumes { volumes::list_again(client, None).await? } else { Default::default() };
        Ok(open().map(|it| evaluate(&it.service, it.slot, &it.to, answer, &listing)).collect())
    };
    let names: Vec<String> = open().map(Move::name).collect();
    let mut driver = Driver::new(Progress::new(), timeout);
    driver.names_kills = true;
    let overdue = "not moved within the timeout; the move continues";
    let continues = "the moves continue, and `wharf get replicas` shows them";
    let code = driver
        .until_ctrl_c(continues, async |it| it.watch(client, query, &names, overdue, judge).await)
        .await?;
    for planned in moves {
        planned.status = match driver.ended.get(&planned.name()) {
            Some(Outcome::Done) => Status::Moved,
            Some(Outcome::DeadlinePassed) | None => planned.status,
            Some(_) => Status::Failed,
        };
    }
    Ok(code)
}

/// Returns the services to rebalance by their namespaces. An empty set stands for all services.
async fn selection(
    client: &mut Client,
    global: &Global,
    args: &args::Rebalance,
) -> Result<BTreeMap<String, BTreeSet<ServiceKey>>, Failure> {
    let mut selected: BTreeMap<String, BTreeSet<ServiceKey>> = BTreeMap::new();
    if args.all_namespaces {
        selected.extend(used_namespaces(client).await?.into_iter().map(|name| (name, BTreeSet::new())));
    } else if args.services.is_empty() {
        selected.insert(global.namespace.to_string(), BTreeSet::new());
    }
    for target in &args.services {
        let key = lookup::key(client, global, target).await;
        selected.entry(key.namespace.to_string()).or_default().insert(key);
    }
    Ok(selected)
}

/// Returns the namespaces with services that the caller may read.
async fn used_namespaces(client: &mut Client) -> Result<Vec<String>, Failure> {
    let found = namespaces::list(client, None).await?.found.into_iter();
    Ok(found.filter(|namespace| namespace.services > 0).map(|namespace| namespace.name).collect())
}

/// Returns the result of a dry run in all namespaces.
pub(super) async fn possible_moves(client: &mut Client) -> Result<Vec<Move>, Failure> {
    let mut moves = Vec::new();
    for namespace in used_namespaces(client).await? {
        let request = v1::RebalanceRequest { namespace, dry_run: true, ..Default::default() };
        moves.extend(client.rebalance(request).await?.into_inner().moves);
    }
    moves.into_iter().map(|wire| Move::read(wire, true)).collect()
}
