//! Reports of agents: the observations of replicas, images and ended containers.

use std::collections::BTreeSet;

use model::{
    Event, EventKind, FeatureLevel, Name, NodeId, NodeImage, Observed, Phase, Replica, ReplicaId, ScaledBy,
    StopReason, Timestamp,
};
use store::Command;

use crate::{
    Codec, Manager, Report, SessionId,
    clock::AgentClock,
    log::proposals::Origin,
    requests::applies::images::normalized,
    sessions::{container_limits, lost_data},
};

impl<C: Codec> Manager<C> {
    pub(crate) fn handle_report(&mut self, now: Timestamp, session: SessionId, report: Report) {
        let Some(open) = self.sessions.open.get_mut(&session) else { return };
        open.last_message_at = now;
        let node = open.node;
        if let Some(leftovers) = &mut open.leftovers {
            for one in report.observed.iter().filter(|one| one.phase == Phase::Removed) {
                leftovers.remove(&one.replica);
            }
            return self.end_if_cleaned_up(session);
        }
        if let Some(images) = report.images {
            self.update_images(node, images);
        }
        if report.tunnel_key.is_some() {
            self.observed.change().set_tunnel_key(node, report.tunnel_key);
        }
        let clock = AgentClock::new(report.sent_at, now);
        // In this order, so that an event about lost data follows the exit that caused it.
        self.record_exits(node, report.exits, clock);
        self.observe(node, report.observed, clock);
    }

    /// Replaces the list of a node's images.
    pub(super) fn update_images(&mut self, node: NodeId, images: Vec<NodeImage>) {
        let digests = images.iter().map(|image| image.digest.clone()).collect();
        let unpacked_only = images.iter().filter(|image| image.unpacked_only);
        let unpacked_only = unpacked_only.map(|image| image.digest.clone()).collect();
        let observed = self.observed.change();
        observed.set_digests(node, digests);
        observed.set_image_platforms(node, &images);
        observed.set_unpacked_only(node, unpacked_only);
        let mut renamed = observed.set_images(node, normalized(images));
        self.leader.image_names.append(&mut renamed);
        // A replica may have waited for a node with one of these images.
        self.request_placement();
    }

    /// Forgets the observations of replicas that a hello does not mention: the agent no longer has them.
    pub(super) fn forget_unreported(&mut self, node: NodeId, reported: &[Observed]) {
        let reported: BTreeSet<ReplicaId> = reported.iter().map(|one| one.replica).collect();
        for replica in self.state.replicas_on(node).filter(|replica| !reported.contains(&replica.id)) {
            self.observed.change().forget(replica.id);
        }
    }

    pub(super) fn observe(&mut self, node: NodeId, observed: Vec<Observed>, clock: AgentClock) {
        self.directory.mark_dirty([node]);
        let mut events = Vec::new();
        for mut one in observed {
            one.translate(|at| clock.cluster_time(at));
            // An agent may still report replicas that the state has forgotten. The next dispatch tells it to remove
            // them.
            let adopted = || self.proposals.state_after(&self.state).replica(one.replica);
            let Some(replica) =
                self.state.replica(one.replica).or_else(adopted).filter(|r| r.node == Some(node))
            else {
                continue;
            };
            let service = replica.service.clone();
            self.leader.are_volumes_dirty |= !replica.volumes.is_empty();
            self.remove_unknown_containers(replica, &mut one);
            let seen = self.observed.replica(one.replica);
            // The first report to a new leader causes no events: what an earlier leader knew is not stored.
            if let Some(before) = seen {
                let now = self.clock.now();
                container_limits::keep_counts(before, &mut one);
                events.extend(container_limits::events(replica, before, &one, now));
                if let Some(failure) = &one.hooks.failure
                    && before.hooks.failure != one.hooks.failure
                {
                    events.push(container_limits::warning(
                        replica,
                        now,
                        format!("slot {}: {failure}", replica.slot),
                    ));
                }
                events.extend(lost_data::events(&self.state, replica, before, &one, now));
            }
            let has_oom_kill = seen.is_some_and(|before| container_limits::has_new_oom_kill(before, &one));
            let (is_first, had_ended) = (seen.is_none(), seen.is_some_and(|seen| seen.has_ended()));
            let seen_listens = seen.map(|seen| seen.listens);
            let sleep_before = seen.map(|seen| (seen.sleep, seen.listens));
            let progress = |seen: &Observed| {
                let processes: Vec<_> = seen.containers.iter().map(|container| container.pid()).collect();
                let has_started = seen.timeline.started.is_some() && !seen.hooks.are_running;
                (has_started, seen.ready_since.is_some(), seen.instruction, processes)
            };
            if seen.map(|seen| progress(seen)) != Some(progress(&one)) {
                self.mark_dependents_dirty(&service);
            }
            let decides_sleep = sleep_before != Some((one.sleep, one.listens))
                && self.state.service(&service).is_some_and(|it| self.state.sleep_after(it).is_some());
            if decides_sleep || self.directory.gaps.holds(&service) && seen_listens != Some(one.listens) {
                self.directory.mark_services_dirty([service.clone()]);
            }
            if is_first || (one.has_ended() && !had_ended) {
                // Its resources are free now, or known to pass to its successor: another replica may fit.
                self.request_placement();
            }
            self.note_refusal(node, &one);
            if has_oom_kill {
                let now = self.clock.now();
                self.observed.change().note_oom_kill(one.replica, now);
            }
            self.observed.change().observe_at(one, self.clock.now());
            self.mark_dirty([service]);
        }
        self.record_events(events);
    }

    /// Removes containers from a report that the replica's template does not have. Otherwise a faulty agent could fill
    /// the memory of the leader and the answers to readers.
    fn remove_unknown_containers(&self, replica: &Replica, observed: &mut Observed) {
        let mut names: BTreeSet<&Name> = self.state.containers_of(replica).into_iter().collect();
        observed.containers.retain(|container| names.remove(&container.name));
        observed.containers.shrink_to_fit();
    }

    /// Records ended containers as events for `wharf describe`. If the log refuses them, the events are incomplete,
    /// but the agent's observations still contain the last exit of each container.
    fn record_exits(&mut self, node: NodeId, exits: Vec<Event>, clock: AgentClock) {
        let is_known = |event: &Event| match &event.kind {
            EventKind::ContainerExited { replica, container, stop, .. } => {
                self.state.replica(*replica).is_some_and(|replica| {
                    // A run stores its own exits. Those of a large one would displace all other events.
                    let is_in_run = replica.run.is_some() && (container.as_str() == "main" || stop.is_some());
                    replica.node == Some(node)
                        && event.service.as_ref() == Some(&replica.service)
                        && !is_in_run
                })
            }
            _ => false,
        };
        let mut events: Vec<Event> = exits.into_iter().filter(is_known).collect();
        for event in &mut events {
            event.translate(|at| clock.cluster_time(at));
            let EventKind::ContainerExited { replica, stop: Some(stop), .. } = &mut event.kind else {
                continue;
            };
            // Without a grace period, the kill is what the user has asked for.
            stop.is_unattended |= self.state.replica(*replica).is_some_and(|replica| {
                matches!(replica.stop_reason, Some(StopReason::ScaledDown { by: ScaledBy::Load { .. } }))
                    && self.state.template_of(replica).is_some_and(|it| it.stop_grace > model::Millis::ZERO)
            });
            if self.state.level() < FeatureLevel::LEVEL_27 {
                (stop.is_unattended, stop.ignored_signal) = (false, false);
            }
        }
        self.record_events(events);
    }

    pub(super) fn record_events(&mut self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        if let Err(error) = self.propose_command(Command::Record { events }, Origin::Internal) {
            tracing::warn!(%error, "events about a node could not be recorded");
        }
    }
}
