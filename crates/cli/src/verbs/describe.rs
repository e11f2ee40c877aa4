//! `wharf describe`: shows details of a service, a job, a slot, a node, a config, a secret or a namespace, and answers whether a
//! caller may connect to a service.

use client::{
    Client,
    namespaces::{self, NamespaceView},
    policy::{self, AskedPort},
    query::{self, StatusQuery},
    routes::proxy_problems,
    status::{ClusterStatus, ReplicaView, ServiceView},
    value_sets::{self, Found},
    views::{self, to_json},
    wait::last_log_lines,
};
use model::{Caller, NodeId, ServiceKey, Timestamp};
use serde_json::Value as Json;

use super::apply::warn_of;
use crate::{
    args::{
        self, CallerArg, DescribeTarget, Global, Output,
        target::{ObjectTarget, Target},
    },
    exit::{Code, Failure},
    lookup::{self, Named},
    output::{clock::Clock, describe, eprint, notices, print},
};

/// The maximum number of events to show.
const EVENT_LIMIT: u32 = 30;
/// The maximum number of events of the service from which those of a slot are selected.
const EVENT_LIMIT_FOR_SLOT: u32 = 1_000;

pub async fn run(client: &mut Client, global: &Global, args: args::Describe) -> Result<Code, Failure> {
    let output = &args.format.output;
    let targets = args.targets()?;
    if let Some(from) = &args.from {
        return may_connect(client, global, &targets, from, args.port.as_ref(), output).await;
    }
    let mut data = Vec::new();
    for (index, target) in targets.into_iter().enumerate() {
        let object = resolve(client, global, target).await?;
        if output.is_data() {
            data.push(json_of(client, global, &object).await?);
            continue;
        }
        if index > 0 {
            print("\n")?;
        }
        match &object {
            Described::Node(name) => node(client, name).await?,
            Described::Service(target) => service(client, global, target).await?,
            Described::ValueSet(found) => value_set(found)?,
            Described::Namespace(found, now) => print(&describe::namespace(found, &Clock::at(*now)))?,
        }
    }
    if output.is_data() {
        let value = if data.len() == 1 { data.remove(0) } else { data.into() };
        print(&output.render(&value, String::new)?)?;
    }
    Ok(Code::Done)
}

/// Prints whether a caller may connect to a service, and the rule or the default that decides.
async fn may_connect(
    client: &mut Client,
    global: &Global,
    targets: &[DescribeTarget],
    from: &CallerArg,
    port: Option<&AskedPort>,
    output: &Output,
) -> Result<Code, Failure> {
    let [DescribeTarget::Object(ObjectTarget::Service(target @ Target { slot: None, .. }))] = targets else {
        return Err(Failure::new("--from asks about the callers of a service; name one, such as web"));
    };
    let key = lookup::key(client, global, target).await;
    let from = match from {
        CallerArg::Service(from) => Ok(lookup::key(client, global, from).await),
        CallerArg::Address(address) => Err(*address),
    };
    let answer = query::status(client, StatusQuery::named([&key].into_iter().chain(&from))).await?;
    let found = query::require_service(client, &answer, &key).await?;
    eprint(&notices::text(&answer));
    let (name, caller) = match from {
        Ok(caller) => {
            let calling = query::require_service(client, &answer, &caller).await?;
            let address = |replica: &ReplicaView| Some(replica.observed.as_ref()?.address?.into());
            let addresses = calling.all_replicas().filter_map(address).collect();
            (format!("service {caller}"), Caller { service: Some(caller), addresses })
        }
        Err(address) => (format!("address {address}"), Caller { service: None, addresses: vec![address] }),
    };
    let answer = policy::answer(found, &caller, port).map_err(Failure::new)?;
    print(&output.render(&answer, || answer.text(&name) + "\n")?)?;
    Ok(Code::Done)
}

enum Described {
    Node(String),
    Service(Target),
    ValueSet(Box<Found>),
    /// With the time of the server.
    Namespace(Box<NamespaceView>, Timestamp),
}

async fn resolve(client: &mut Client, global: &Global, target: DescribeTarget) -> Result<Described, Failure> {
    let mut target = match target {
        DescribeTarget::Node(name) => return Ok(Described::Node(name)),
        DescribeTarget::Object(ObjectTarget::Service(target)) => target,
        DescribeTarget::Object(ObjectTarget::Namespace(target)) => {
            // A token for some namespaces may not read the one that is called `namespace`.
            if !lookup::is_service(client, &global.namespace, &target.service).await.unwrap_or(false) {
                let (found, now) = namespaces::get(client, &target.name).await?;
                return Ok(Described::Namespace(Box::new(found), now));
            }
            target.service
        }
        DescribeTarget::Object(ObjectTarget::ValueSet(target)) => {
            match lookup::resolve(client, &global.namespace, &target).await? {
                Named::ValueSet(found) => return Ok(Described::ValueSet(found)),
                Named::Service(target) => target,
            }
        }
    };
    lookup::settle(client, [&mut target]).await;
    Ok(Described::Service(target))
}

/// Returns the object as `wharf get` prints it. A slot is a list, because it can contain two replicas.
async fn json_of(client: &mut Client, global: &Global, object: &Described) -> Result<Json, Failure> {
    match object {
        Described::Node(name) => {
            let answer = query::status(client, StatusQuery::nodes()).await?;
            eprint(&notices::text(&answer));
            Ok(to_json(views::node(query::require_node(&answer, name)?)))
        }
        Described::Service(target) => {
            let key = target.key(&global.namespace);
            let mut answer = query::status(client, StatusQuery::named([&key])).await?;
            if target.slot.is_none() {
                lookup::add_routes(client, &mut answer).await;
            }
            let found = query::require_service(client, &answer, &key).await?;
            eprint(&notices::text(&answer));
            let Some(slot) = target.slot else { return Ok(views::job_or_service(found, answer.now)) };
            Ok(query::require_slot(found, slot)?.into_iter().map(views::replica).map(to_json).collect())
        }
        Described::ValueSet(found) => {
            Ok(to_json(views::value_set(&value_sets::set(&found.status)?, &found.status)))
        }
        Described::Namespace(found, _) => Ok(to_json(views::namespace(found))),
    }
}

fn value_set(found: &Found) -> Result<(), Failure> {
    let set = value_sets::set(&found.status)?;
    print(&describe::value_set(&set, &found.status, &Clock::at(found.now)))
}

async fn node(client: &mut Client, name: &str) -> Result<(), Failure> {
    let answer = query::status(client, StatusQuery::all()).await?;
    let found = query::require_node(&answer, name)?;
    eprint(&notices::text(&answer));
    let id: NodeId = found.node.info.id;
    let all = answer.services.iter().flat_map(ServiceView::all_replicas);
    let here: Vec<&ReplicaView> = all.filter(|found| found.replica.node == Some(id)).collect();
    print(&describe::node(found, &here, &Clock::at(answer.now)))
}

async fn service(client: &mut Client, global: &Global, target: &Target) -> Result<(), Failure> {
    let key = target.key(&global.namespace);
    let events = target.slot.map_or(EVENT_LIMIT, |_| EVENT_LIMIT_FOR_SLOT);
    let mut answer = query::status(client, StatusQuery::named([&key]).with_events(events)).await?;
    let proxies = match target.slot {
        None => proxy_problems(&lookup::add_routes(client, &mut answer).await),
        Some(_) => Vec::new(),
    };
    let found = query::require_service(client, &answer, &key).await?;
    eprint(&notices::text(&answer));
    let clock = Clock::at(answer.now);
    let Some(slot) = target.slot else {
        let page = if found.service.spec.is_job() { describe::job } else { describe::service };
        print(&page(found, &answer.events, &clock))?;
        warn_of(&proxies);
        return print_last_lines(client, &answer, &key, last_log_lines::failures(found)).await;
    };
    let in_slot = query::require_slot(found, slot)?.into_iter();
    print(&describe::slot(found, slot, &answer.events, &clock))?;
    print_last_lines(client, &answer, &key, in_slot.filter_map(last_log_lines::of_replica).collect()).await
}

/// Reads and prints the last log lines of failed replicas, after everything else, because a node may be slow to answer.
async fn print_last_lines(
    client: &mut Client,
    answer: &ClusterStatus,
    service: &ServiceKey,
    failures: Vec<(String, last_log_lines::LogSource)>,
) -> Result<(), Failure> {
    if answer.stale.is_some() {
        // Only the leader can read logs from nodes, and stale reads must work without one.
        return Ok(());
    }
    let mut told = Vec::new();
    for (heading, of) in failures {
        told.push((heading, last_log_lines::read(client, service, of).await));
    }
    print(&describe::last_lines(&told))
}
