//! Heartbeats of agents, and the leases that answer them.
//!
//! A lease allows a node to run the assignments that it received last, including replicas that must not run twice. So
//! a node gets a lease only after it has received its current assignments. Otherwise a node that was given up, and
//! whose agent has restarted since, would start replicas again that were replaced elsewhere.

use model::{Event, EventKind, HostFacts, Millis, NodeId, NodeInfo, Timestamp, Usage};

use crate::{Codec, Effect, Manager, SessionId};

/// Limits of the events that one node reports. A program that undoes each repair must not fill the timeline.
const CHANGE_WINDOW: Millis = Millis::from_secs(3_600);
const MAX_CHANGES: usize = 30;
const MAX_EQUAL_CHANGES: usize = 3;
const MAX_CHANGE_BYTES: usize = 300;

impl<C: Codec> Manager<C> {
    pub(crate) fn heartbeat(
        &mut self,
        now: Timestamp,
        session: SessionId,
        number: u64,
        usage: Option<Usage>,
    ) {
        let Some(open) = self.sessions.open.get_mut(&session) else { return };
        open.last_message_at = now;
        let node = open.node;
        if let Some(mut usage) = usage {
            if let Some(facts) = usage.health.symptoms.facts.take() {
                self.store_facts(now, node, facts);
            }
            for change in std::mem::take(&mut usage.health.symptoms.changes).into_iter().take(MAX_CHANGES) {
                self.record_change(now, node, change);
            }
            // The time itself would publish a new view for each heartbeat.
            if let Some(clock) = usage.health.symptoms.clock.take() {
                let ahead_s = (clock.0 / 1_000) as i64 - (self.clock.wall().0 / 1_000) as i64;
                self.observed.change_if(|observed| observed.set_clock(node, ahead_s));
            }
            // The directory lists the nodes that reach less than others.
            let symptoms = [Some(&usage.health.symptoms), self.observed.symptoms(node)];
            if symptoms.into_iter().flatten().any(|it| !it.unreachable.is_empty()) {
                self.directory.mark_dirty([node]);
            }
            if let Some(ago) = usage.health.symptoms.booted_ago.take() {
                let at = Timestamp(now.0.saturating_sub(ago.0));
                self.observed.change_if(|observed| observed.set_boot(node, at));
                if let Some(off_for) = usage.health.symptoms.off_for {
                    self.note_time_off(now, node, at, off_for);
                }
            }
            if usage.health.symptoms.are_disks_probed {
                self.note_disk(now, node, usage.health.symptoms.failed_disk);
            }
            self.observed.change_if(|observed| observed.set_usage(node, usage));
        }
        self.reads.add_heartbeat(session, number);
    }

    fn record_change(&mut self, now: Timestamp, node: NodeId, mut change: String) {
        change.truncate(change.floor_char_boundary(MAX_CHANGE_BYTES));
        let state = self.proposed_state();
        let Some(name) = state.node(node).map(|known| known.info.name.clone()) else { return };
        let recent = state.events().rev().take_while(|event| now.since(event.at) < CHANGE_WINDOW);
        let earlier = Vec::from_iter(recent.filter_map(|event| match &event.kind {
            EventKind::NodeChanged { node: of, change, .. } if *of == node => Some(change),
            _ => None,
        }));
        if earlier.len() < MAX_CHANGES
            && earlier.iter().filter(|it| ***it == change).count() < MAX_EQUAL_CHANGES
        {
            let kind = EventKind::NodeChanged { node, name, change };
            self.record_events(vec![Event { at: now, service: None, kind }]);
        }
    }

    fn store_facts(&mut self, now: Timestamp, node: NodeId, facts: HostFacts) {
        let Some(known) = self.proposed_state().node(node).filter(|it| it.info.facts != facts) else {
            return;
        };
        if let Err(reason) = self.register_node(now, NodeInfo { facts, ..known.info.clone() }) {
            tracing::debug!(%node, reason, "new facts of a node are not stored; its next heartbeat has them again");
        }
    }

    /// Accepts heartbeats after a quorum has confirmed that this server still led when they arrived.
    pub(crate) fn heartbeats_confirmed(&mut self, heartbeats: Vec<(SessionId, u64)>) {
        self.sessions.confirmed.extend(heartbeats);
    }

    /// Answers the confirmed heartbeats of nodes that have received their assignments. A session that has ended
    /// meanwhile gets no lease, because its node already counts as silent.
    pub(super) fn answer_heartbeats(&mut self) {
        let sessions = &mut self.sessions;
        if sessions.confirmed.is_empty() {
            return;
        }
        let nodes = self.state.nodes().count();
        sessions.confirmed.retain(|(session, number)| {
            let Some(open) = sessions.open.get(session) else { return false };
            let is_answered = open.sent.is_some();
            if is_answered {
                let reply = self.state.settings().heartbeat_reply(*number, nodes);
                self.effects.push(Effect::HeartbeatReply { session: *session, reply });
            }
            !is_answered
        });
    }
}
