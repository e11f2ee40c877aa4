//! Random changes of rules and nodes: the cluster comes to rest, and then obeys all rules that it can.

use std::collections::BTreeSet;

use model::{Desired, IdSource, Node, NodeId, WaitingOn};

use super::Test;
use crate::spec::key;

const SERVICES: [&str; 3] = ["a", "b", "c"];
const NODES: u64 = 4;

fn any_command(random: &mut IdSource) -> String {
    let mut below = |limit: u64| random.next_u64() % limit;
    let (node, own) = (1 + below(NODES), below(3) as usize);
    let (service, other) = (SERVICES[own], SERVICES[(own + 1 + below(2) as usize) % 3]);
    match below(12) {
        0 => format!("drain # n{node}"),
        1 => format!("cordon # n{node}"),
        2 | 3 => format!("uncordon # n{node}"),
        4 => format!("label # n{node} zone={}", below(3)),
        5 => format!("label # n{node} wharf/reserved{}", if below(2) == 0 { "=db" } else { "-" }),
        6 => "rebalance #".to_owned(),
        7 => format!("apply # log mode=global say={}", below(3)),
        _ => {
            let (with, apart) = (format!("with={other}"), format!("apart={other}"));
            let rule = [with.as_str(), &apart, "one-per=zone", "reserved=db", "partition=stop", ""]
                [below(6) as usize];
            format!("apply # {service} memory=50Mi replicas={} say={} {rule}", 1 + below(3), below(2))
        }
    }
}

fn nodes_of(test: &Test, service: &str) -> Vec<NodeId> {
    let service = key(service);
    let replicas = test.view().state.replicas_of(&service);
    replicas.filter(|one| one.desired != Desired::Stopped).filter_map(|one| one.node).collect()
}

/// Returns the rule that a service violates, unless it waits for a node.
fn violation(test: &Test, name: &str) -> Option<&'static str> {
    let (view, nodes) = (test.view(), nodes_of(test, name));
    let spec = &view.state.service(&key(name))?.spec;
    let waits =
        |name: &str| view.waiting_on(&key(name)).iter().any(|one| matches!(one, WaitingOn::Placement { .. }));
    let label = |node: &NodeId, label: &str| view.state.node(*node).unwrap().effective_labels().remove(label);
    let rules = &spec.placement;
    let zones: BTreeSet<String> = nodes.iter().filter_map(|node| label(node, "zone")).collect();
    let meets = |other: &str| nodes_of(test, other).iter().any(|node| nodes.contains(node));
    let misses = |other: &str| {
        let others = nodes_of(test, other);
        let may_be_in_cycle =
            view.state.service(&key(other)).is_some_and(|one| !one.spec.placement.with.is_empty());
        !may_be_in_cycle && !others.is_empty() && nodes.iter().any(|node| !others.contains(node))
    };
    let checks = [
        (nodes.len() != spec.replicas as usize, "replicas"),
        (rules.one_per.is_some() && zones.len() != nodes.len(), "onePer"),
        (nodes.iter().any(|node| label(node, Node::RESERVED_LABEL) != rules.reserved), "reserved"),
        (rules.apart_from.iter().any(|other| meets(other.as_str()) && !waits(other.as_str())), "apartFrom"),
        (rules.with.iter().any(|other| misses(other.as_str())), "with"),
    ];
    checks.into_iter().find(|(is_violated, _)| *is_violated && !waits(name)).map(|(_, rule)| rule)
}

#[test]
fn random_changes_end_at_rest_and_within_the_rules() {
    for seed in 0..60 {
        let (mut test, mut random) = (Test::new(NODES), IdSource::new(seed));
        let mut history = vec!["apply # log mode=global".to_owned()];
        test.run(&history[0]);
        for _ in 0..25 {
            let command = any_command(&mut random);
            test.send(&command);
            history.push(command);
            if random.next_u64().is_multiple_of(3) {
                continue;
            }
            // The agents fail the test if their assignments never stop changing.
            test.run("tick");
            history.push("obey".to_owned());
            for service in SERVICES {
                assert_eq!(violation(&test, service), None, "{service} of seed {seed} after {history:#?}");
            }
            let with_replica = nodes_of(&test, "log");
            for node in test.view().state.nodes().filter(|node| node.scheduling.is_open()) {
                let count = with_replica.iter().filter(|id| **id == node.info.id).count();
                let is_eligible = !node.effective_labels().contains_key(Node::RESERVED_LABEL);
                assert_eq!(count, usize::from(is_eligible), "seed {seed} after {history:#?}");
            }
        }
    }
}
