//! The output of `wharf describe` for services, slots, configs and secrets, and the parts that `jobs`, `namespaces`
//! and `nodes` share with them.

mod jobs;
mod namespaces;
mod nodes;

use std::fmt::Write;

use client::{
    display::{self, text_or_dash},
    failed::Failed,
    policy, routes,
    status::{EventView, ReplicaView, ServiceView},
    text::one_line,
    views,
};
use model::{ContainerObserved, ContainerState, Observed, Revision, Service, ValueSet};
use owo_colors::OwoColorize;
use proto::v1;

pub use self::{jobs::job, namespaces::namespace, nodes::node};
use super::{clock::Clock, notices};

/// A text that is built line by line. Writing to a string cannot fail.
#[derive(Default)]
struct Page(String);

impl Page {
    fn line(&mut self, text: impl std::fmt::Display) {
        let _ = writeln!(self.0, "{}", one_line(&text.to_string()));
    }

    fn title(&mut self, text: &str) {
        let _ = writeln!(self.0, "{}", one_line(text).bold());
    }

    fn heading(&mut self, text: &str) {
        self.line("");
        self.title(text);
    }

    /// Adds a heading with indented lines.
    fn list(&mut self, heading: &str, lines: impl IntoIterator<Item = impl std::fmt::Display>) {
        self.heading(heading);
        let mut lines = lines.into_iter().peekable();
        if lines.peek().is_none() {
            self.line("  none");
        }
        lines.for_each(|line| self.line(format_args!("  {line}")));
    }

    /// Adds lines that are formatted already.
    fn indented(&mut self, text: &str) {
        self.0.extend(text.lines().map(|line| format!("  {line}\n")));
    }

    /// Adds a name and its value, in two columns.
    fn fact(&mut self, what: &str, value: impl std::fmt::Display) {
        self.line(format_args!("  {what:<11} {value}"));
    }
}

pub fn service(found: &ServiceView, events: &[EventView], clock: &Clock) -> String {
    let service = &found.service;
    let mut page = Page::default();
    page.title(&format!("{} {}", service.spec.mode.noun(), service.key));
    page.indented(&manifest::to_yaml(service, manifest::Form::Short));
    page.heading("Status");
    page.fact("created", format_args!("{} ago", clock.age(service.created_at)));
    page.fact("generation", service.generation);
    page.fact("revision", service.revision);
    let ServiceView { wanted, ready, available, up_to_date, .. } = found;
    let counts =
        format_args!("{wanted} wanted, {ready} ready, {available} available, {up_to_date} up to date");
    page.fact("replicas", counts);
    if let Some(scaling) = display::scaling(service) {
        page.fact("scale", scaling);
    }
    if found.asleep() > 0 {
        page.fact(
            "asleep",
            format_args!("{} of the ready ones, until their next connection", found.asleep()),
        );
    } else if let Some(after) = service.spec.sleep_after {
        let of_worker =
            "; without a declared port or with `measure`, only after a site of its project sleeps";
        let is_worker = !service.spec.traits().has_port || service.spec.measures();
        page.fact(
            "sleeps",
            format_args!("after {after} without clients and work{}", if is_worker { of_worker } else { "" }),
        );
    }
    page.fact("name", display::dns_name(&service.key));
    if let Some(address) = service.virtual_address {
        match service.virtual_ipv6_address() {
            Some(ipv6) => page.fact("addresses", format_args!("{address}, {ipv6}")),
            None => page.fact("address", address),
        }
    }
    rollout(&mut page, service, clock);
    if let Some(failed) = Failed::of(found) {
        page.list("Failed", [&failed.summary(), failed.reason]);
        page.indented(&manifest::render_diff(&failed.changes(), &manifest::Style::COLOURS));
    }
    waiting_sections(&mut page, found);
    routes_section(&mut page, found, clock);
    page.list("Callers", policy::callers(found));
    page.heading("Replicas");
    if found.replicas.is_empty() {
        page.line("  none");
    }
    found.replicas.iter().for_each(|found| replica(&mut page, found, clock));
    if !service.runs.kept.is_empty() {
        jobs::runs_section(&mut page, found, clock);
    }
    page.heading("Revisions");
    found.revisions.iter().for_each(|of| revision(&mut page, of, service));
    events_section(&mut page, events, clock);
    page.0
}

fn routes_section(page: &mut Page, found: &ServiceView, clock: &Clock) {
    let service = &found.service;
    if service.spec.routes.is_empty() && service.maintenance.is_none() {
        return;
    }
    let lines: Vec<String> = match &found.routes {
        Some(known) => known.iter().map(|route| routes::summary(route, clock)).collect(),
        None => service.spec.all_routes().map(|route| routes::name(&route) + ": state unknown").collect(),
    };
    let message = service.maintenance.iter().map(|it| &it.text).filter(|text| !text.is_empty());
    let maintenance =
        notices::maintenance(service).into_iter().chain(message.map(|text| format!("message: {text}")));
    page.list("Routes", lines.into_iter().chain(maintenance));
}

fn waiting_sections(page: &mut Page, found: &ServiceView) {
    for (heading, all) in found.waiting_sections(|_| true) {
        page.list(heading, all.iter().map(|waiting| &waiting.text));
    }
}

/// Describes a config with its values, or a secret with their sizes.
pub fn value_set(set: &ValueSet, found: &v1::ValueSetStatus, clock: &Clock) -> String {
    let mut page = Page::default();
    let found = &mut found.clone();
    let rollback = client::value_sets::show_running(found);
    page.title(&set.key.to_string());
    page.indented(&manifest::yaml(&views::value_set(set, found).manifest));
    page.heading("Values");
    for (key, bytes) in &found.sizes {
        let key = if key.is_empty() { "(without a key)" } else { key };
        page.line(format_args!("  {key}: {bytes} bytes"));
    }
    page.heading("Status");
    page.fact("created", format_args!("{} ago", clock.age(set.created_at)));
    page.fact("changed", format_args!("{} ago", clock.age(set.changed_at)));
    page.fact("used by", text_or_dash(&display::users(&found.users)));
    rollback.inspect(|note| page.fact("rollback", note));
    page.0
}

/// Describes one slot: its events and its replicas, which can be two while one replaces the other.
pub fn slot(found: &ServiceView, slot: u32, events: &[EventView], clock: &Clock) -> String {
    let mut page = Page::default();
    page.title(&format!("slot {slot} of {} {}", found.service.spec.mode.noun(), found.service.key));
    let in_slot = found.in_slots().iter().filter(|found| found.replica.slot.get() == slot);
    in_slot.for_each(|found| replica(&mut page, found, clock));
    let slot_of = |event: &EventView| Some(event.kind.as_ref()?.slot()?.get());
    let of_slot: Vec<EventView> = events.iter().filter(|it| slot_of(it) == Some(slot)).cloned().collect();
    events_section(&mut page, &of_slot, clock);
    page.0
}

/// The last log lines of failed replicas. An error is the reason why they cannot be read.
pub fn last_lines(failures: &[(String, Result<Vec<String>, String>)]) -> String {
    let mut page = Page::default();
    for (heading, lines) in failures {
        let lines = lines.clone().unwrap_or_else(|why| vec![format!("not available: {why}")]);
        page.list(&format!("Last log lines of {heading}"), lines);
    }
    page.0
}

fn rollout(page: &mut Page, service: &Service, clock: &Clock) {
    let rollout = &service.rollout;
    let from = rollout.from.map_or_else(String::new, |from| format!("from revision {from} "));
    let to = format!("{from}to revision {}: {}", rollout.to, display::rollout(service));
    page.fact("rollout", format_args!("{to}, started {} ago", clock.age(rollout.started_at)));
    if let Some(reason) = display::rollout_failure(&rollout.phase) {
        page.fact("", reason);
    }
    if let Some((stage, (_, progress))) = display::stage(service).zip(service.stage()) {
        page.fact("stage", format_args!("{stage}, {}% of the traffic", progress.traffic));
    }
    if service.awaits_promotion() {
        page.fact("", display::promotion_commands(&service.key));
    }
}

/// The timeline distinguishes slow image pulls, slow starts and slow warm-ups.
fn replica(page: &mut Page, found: &ReplicaView, clock: &Clock) {
    let ReplicaView { replica, observed, node, .. } = found;
    let seen = observed.as_ref();
    let state = display::state(replica, seen);
    let name = display::replica_label(replica);
    let node = node.as_ref().map_or_else(|| "not scheduled".to_owned(), |node| format!("on {node}"));
    page.indented(&format!("{} revision {} {node}: {state} ({})", name.bold(), replica.revision, replica.id));
    let timeline = seen.map(|seen| seen.timeline).unwrap_or_default();
    let steps = [
        ("placed", display::elapsed(Some(replica.created_at), replica.placed_at)),
        ("image ready", display::elapsed(replica.placed_at, timeline.image_ready)),
        ("started", display::elapsed(timeline.image_ready, timeline.started)),
        ("ready", display::elapsed(timeline.started, timeline.ready)),
    ];
    let mut timeline_text = format!("created {}", clock.time(replica.created_at));
    for (step, took) in steps {
        // A step that has not happened yet is the end of the timeline.
        let Some(took) = took else { break };
        let _ = write!(timeline_text, " · {step} +{took}");
    }
    page.line(format_args!("    {timeline_text}"));
    if !replica.volumes.is_empty() {
        let names: Vec<&str> = replica.volumes.keys().map(|name| name.as_str()).collect();
        page.line(format_args!("    volumes: {}", names.join(", ")));
    }
    if let Some(reason) = &replica.stop_reason {
        page.line(format_args!("    stop reason: {reason}"));
    }
    if let Some(seen) = seen {
        observation(page, seen, clock);
    }
}

fn observation(page: &mut Page, seen: &Observed, clock: &Clock) {
    if let Some(address) = seen.address {
        let ipv6 = seen.ipv6.as_ref().map(|ipv6| format!(", {}", ipv6.address)).unwrap_or_default();
        page.line(format_args!("    address {address}{ipv6}"));
    }
    if let Some(message) = seen.message_text() {
        page.line(format_args!("    {message}"));
    }
    seen.containers.iter().for_each(|of| container(page, of, clock));
}

fn container(page: &mut Page, container: &ContainerObserved, clock: &Clock) {
    let state = match container.state {
        ContainerState::Running { pid, since, ready } => {
            let ready = if ready { "ready" } else { "not ready" };
            format!("running since {} (pid {pid}, {ready})", clock.time(since))
        }
        ContainerState::BackingOff { until } => format!("restarts at {}", clock.time(until)),
        ContainerState::Waiting | ContainerState::Ended => {
            display::container_state(&container.state).to_owned()
        }
    };
    page.line(format_args!("    container {}: {state}, {} restarts", container.name, container.restarts));
    if let Some(exit) = &container.last_exit {
        let ran = model::waiting::roughly(exit.ran_for);
        page.line(format_args!("      last exit at {} after {ran}: {}", clock.time(exit.at), exit.cause));
    }
    for line in client::wait::last_log_lines::of_check(container) {
        page.line(format_args!("      check | {line}"));
    }
    if let Some(written) = container.written {
        page.line(format_args!("      {} written outside mounts and volumes", written.roughly()));
    }
    for limit in container.limits.descriptions() {
        page.line(format_args!("      {limit}"));
    }
    if let Some(probe) = &container.image_probe {
        page.line(format_args!(
            "      readiness probe of its image (HEALTHCHECK): {}",
            display::probe(probe)
        ));
    }
}

fn revision(page: &mut Page, revision: &Revision, of: &Service) {
    let (fate, reason) = display::revision_status(revision, of);
    let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let star = if revision.number == of.revision { "*" } else { " " };
    let image = &revision.template.main.image.reference;
    page.line(format_args!("  {}{star} {} {image} {fate}{why}", revision.number, revision.hash));
    for model::Deploy { author, .. } in &revision.deploys {
        let known = display::claims(author, "from");
        let job: Vec<String> = known.map(|(name, value)| format!(", {name} {value}")).collect();
        page.line(format_args!("     deployed by {}{}", author.name, job.concat()));
    }
}

fn events_section(page: &mut Page, events: &[EventView], clock: &Clock) {
    page.list("Events", events.iter().map(|event| format!("{}  {}", clock.time(event.at), event.what)));
}
