//! The output of `wharf describe` for nodes.

use client::{
    display,
    status::{NodeView, ReplicaView},
};
use model::{Node, Scheduling};

use super::Page;
use crate::output::{
    clock::Clock,
    tables::{self, Width},
};

/// The readiness, scheduling state and problems of a node, each with its duration and reason.
fn node_conditions(page: &mut Page, found: &NodeView, clock: &Clock) {
    let since = found.since.map(|since| format!(", for {}", clock.age(since))).unwrap_or_default();
    let because = |reason: Option<&str>| reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let reason = because(found.reason.as_deref());
    page.fact("state", format_args!("{}{since}{reason}", found.readiness.as_str()));
    if let Some(warning) = display::low_disk(found) {
        page.fact("", warning);
    }
    if let Some(reason) = &found.isolated {
        page.fact("", format_args!("network problem: {reason}"));
    }
    if let Some(purpose) = found.labels.get(Node::RESERVED_LABEL) {
        page.fact("reserved", format_args!("for workloads with `placement.reserved: {purpose}`"));
    }
    let (since, deadline, reason) = match &found.node.scheduling {
        Scheduling::Open => return,
        Scheduling::Cordoned { since, reason } => (since, &None, reason),
        Scheduling::Draining { since, deadline, reason, .. } => (since, deadline, reason),
    };
    let by = deadline.map(|at| format!(", deadline {}", clock.time(at))).unwrap_or_default();
    let (word, reason) = (display::scheduling(found).unwrap_or_default(), because(reason.as_deref()));
    page.fact("", format_args!("{word}, for {}{by}{reason}", clock.age(*since)));
}

pub fn node(found: &NodeView, replicas: &[&ReplicaView], clock: &Clock) -> String {
    let info = &found.node.info;
    let mut page = Page::default();
    page.title(&format!("node {}", info.name));
    node_conditions(&mut page, found, clock);
    page.fact("id", info.id);
    page.fact("registered", format_args!("{} ago", clock.age(found.node.registered_at)));
    page.fact("address", info.address);
    info.facts.other_addresses.iter().for_each(|address| page.fact("also at", address));
    if let Some(subnet) = found.node.subnet {
        page.fact("subnet", subnet);
    }
    if !info.address.is_loopback() {
        let encryption = if found.encrypts { "WireGuard" } else { "none" };
        page.fact("encryption", encryption);
    }
    page.fact("platform", &info.platform);
    info.facts.lacking.iter().for_each(|feature| page.fact("limit", feature.lack()));
    page.fact("agent", format_args!("version {}", info.agent_version));
    display::labels(found).iter().for_each(|label| page.fact("label", label));
    page.fact("cpu", format_args!("{} of {} reserved", found.allocated_cpu, info.cpu));
    let (used, all) = (found.allocated_memory.roughly(), info.memory.roughly());
    page.fact("memory", format_args!("{used} of {all} reserved"));
    if let Some(used) = &found.used {
        let memory = used.memory.roughly();
        page.fact("usage", format_args!("cpu {}, memory {memory} (whole host)", used.cpu));
    }
    page.heading("Replicas");
    if replicas.is_empty() {
        page.line("  none");
    } else {
        page.indented(&tables::replicas(replicas, clock, Width::Normal).to_string());
    }
    page.0
}
