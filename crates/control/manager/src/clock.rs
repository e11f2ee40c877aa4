//! The cluster's time, and its relation to this server's own clock.
//!
//! Deadlines in the state (rollouts, lost nodes, drains) were set by an earlier leader's clock. Clocks of two servers
//! are never compared. Instead, the cluster's time continues from the latest time in the log, at the pace of this
//! server's steady clock. A deadline that was a minute away is still a minute away under the next leader, even if its
//! clock differs by an hour, and even if no server ran for a day.
//!
//! The times are also shown to people. So the leader sets the cluster's time to its wall clock at a moment when no
//! deadline in the state is running, under the old time or the new, and converts all times that it keeps itself
//! ([`Manager::align_clock`]). The deadlines of volumes and previews run for days, which is too long to wait, so a command
//! shifts them along with the time. The same holds for the age of the backups that a failover needs.
//!
//! A restarted server does not know how long ago the last log entry was written, and continues from when it read the
//! entry. To bound that error, the leader writes the time into the log every minute while any deadline is running
//! ([`Manager::record_time`]). A deadline is thus extended by at most a minute if a restarted server leads next.
//!
//! Times in the messages of agents are by the agents' clocks. [`AgentClock`] converts them by their age when sent.
//! Certificates and tokens expire by the wall clock of each host instead, because hosts agree on that time beforehand.

use model::{Millis, Timestamp};
use store::{Command, VolumeChange};

use crate::{Codec, Manager, log::proposals::Origin};

/// The smallest difference from the wall clock that is corrected; people do not notice less.
pub(crate) const MIN_CORRECTION: Millis = Millis(1_000);

/// How old the latest time in the log may become while a deadline is running.
const RECORD_INTERVAL: Millis = Millis::from_secs(60);

/// The longest time without a leader that counts as an ordinary election.
const MAX_ELECTION: Millis = Millis::from_secs(5);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Clock {
    /// The time of this server's own clock in the current step.
    local: Timestamp,
    /// The latest known time of the cluster, from the log or from the snapshot at the start.
    last: Option<Timestamp>,
    /// The time of the own clock when `last` was learned.
    last_learned_at: Option<Timestamp>,
    wall: Option<Timestamp>,
    /// The own clock and the time of day at the last look for a jump.
    compared: Option<(Timestamp, Timestamp)>,
    /// The first and the latest time of the own clock in the last period with a leader, apart from ordinary elections.
    with_leader: Option<(Timestamp, Timestamp)>,
}

impl Clock {
    /// Continues from the latest time in a state; 0 means that there is none.
    pub(crate) fn resume(last: Timestamp) -> Clock {
        Clock { last: (last > Timestamp(0)).then_some(last), ..Clock::default() }
    }

    pub(crate) fn begin_step(&mut self, local: Timestamp) {
        self.local = local;
        self.last_learned_at.get_or_insert(local);
    }

    pub(crate) fn set_wall_clock(&mut self, wall: Timestamp) {
        self.wall = Some(wall);
    }

    /// Continues from `at`, the time in a log entry that was just applied.
    pub(crate) fn learn(&mut self, at: Timestamp) {
        (self.last, self.last_learned_at) = (Some(at), Some(self.local));
    }

    /// The cluster's time.
    pub(crate) fn now(&self) -> Timestamp {
        match (self.last, self.last_learned_at) {
            (Some(last), Some(since)) => last + self.local.since(since),
            _ => self.local,
        }
    }

    /// Makes this server the source of the cluster's time. The delay until its own proposals are applied no longer
    /// matters.
    pub(crate) fn lead(&mut self) {
        self.learn(self.now());
    }

    pub(crate) fn note_leader(&mut self) {
        let period = self.with_leader.filter(|(_, latest)| self.local.since(*latest) <= MAX_ELECTION);
        self.with_leader = Some((period.map_or(self.local, |(first, _)| first), self.local));
    }

    /// Whether the cluster's clock cannot have stood still since it showed `then`.
    pub(crate) fn has_run_since(&self, then: Timestamp) -> bool {
        self.with_leader.is_some_and(|(first, _)| self.now().since(then) < self.local.since(first))
    }

    /// Takes back a correction whose command may never be committed. If it is, its log entry sets the time again.
    pub(crate) fn revert(&mut self, from: Timestamp, to: Timestamp) {
        self.learn(shifted(self.now(), to, from));
    }

    /// The time of day.
    pub(crate) fn wall(&self) -> Timestamp {
        self.wall.unwrap_or(self.local)
    }

    /// Whether the time of day has jumped since the last call.
    fn has_wall_jumped(&mut self) -> bool {
        let before = self.compared.replace((self.local, self.wall()));
        let expected = before.map(|(local, wall)| shifted(self.local, local, wall));
        expected.is_some_and(|expected| difference(expected, self.wall()) > MIN_CORRECTION)
    }

    /// Returns the time of day if the cluster's time differs from it noticeably.
    fn correction(&self) -> Option<Timestamp> {
        let (wall, now) = (self.wall(), self.now());
        (difference(wall, now) > MIN_CORRECTION).then_some(wall)
    }

    pub(crate) fn mapping(&self) -> ClockMapping {
        ClockMapping { local: self.local, cluster: self.now() }
    }
}

impl<C: Codec> Manager<C> {
    /// Sets the cluster's time to the wall clock, if they differ and no deadline is running.
    pub(crate) fn align_clock(&mut self) {
        // Schedules follow the time of day also while the cluster's time cannot.
        if self.clock.has_wall_jumped() && self.leader.leads() {
            self.reschedule();
        }
        let (Some(right), now) = (self.clock.correction(), self.clock.now()) else { return };
        // A deadline that has passed must not start running again either. Both states are checked, because proposed
        // commands are lost if another leader takes over, and that leader continues from the applied state.
        let counts_down = |at| self.state.counts_down(at) || self.proposed_state().counts_down(at);
        if !self.leader.leads() || counts_down(now) || counts_down(right) {
            return;
        }
        let state = self.proposed_state();
        if state.volumes().have_deadlines() || state.has_expiring_previews() || state.backups().have_ages() {
            let shift = Command::Volumes { change: VolumeChange::ShiftTime { from: now }, at: right };
            // This also fails until all servers support the command. The next tick tries again.
            if self.propose_command(shift, Origin::Alignment { from: now, to: right }).is_err() {
                return;
            }
        }
        tracing::info!(from = now.0, to = right.0, "the cluster's time is set to this server's clock");
        let to = |at| shifted(at, now, right);
        self.observed.change().translate(to);
        self.sessions.translate(to);
        self.directory.gaps.translate(to);
        self.directory.draining.translate(to);
        self.leader.translate(to);
        self.clock.learn(right);
        self.reschedule();
    }

    /// Writes the time into the log before a command without a time, if that can create or renew a preview.
    pub(crate) fn record_time_for_preview(
        &mut self,
        now: Timestamp,
        namespace: &model::Name,
    ) -> Result<(), crate::RequestError> {
        match self.proposed_state().settings_of(namespace).is_some_and(|settings| settings.name != *namespace)
        {
            true => {
                self.propose_command(Command::Place { placements: Vec::new(), at: now }, Origin::Internal)
            }
            false => Ok(()),
        }
    }

    /// Writes the time into the log if a deadline is running and the latest time in the log is old. An idle cluster
    /// writes nothing.
    pub(crate) fn record_time(&mut self) {
        let (now, state) = (self.clock.now(), self.proposed_state());
        let is_recent = difference(now, state.latest()) < RECORD_INTERVAL;
        if !self.leader.leads() || is_recent || self.leader.without_deadlines == Some(state.version()) {
            return;
        }
        if !state.counts_down(now) && !state.has_expiring_previews() && !state.backups().have_ages() {
            self.leader.without_deadlines = Some(state.version());
            return;
        }
        let command = Command::Place { placements: Vec::new(), at: now };
        if let Err(error) = self.propose_command(command, Origin::Internal) {
            tracing::debug!(%error, "the time could not be recorded; the next tick tries again");
        }
    }
}

/// Converts between the cluster's time and the own clock of one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockMapping {
    /// Two readings of the same moment.
    local: Timestamp,
    cluster: Timestamp,
}

impl ClockMapping {
    /// Returns the cluster's time when the server's own clock shows `local`.
    pub fn cluster_time(self, local: Timestamp) -> Timestamp {
        shifted(local, self.local, self.cluster)
    }

    /// Returns the time of the server's own clock at a time of the cluster.
    pub(crate) fn local_time(self, cluster: Timestamp) -> Timestamp {
        shifted(cluster, self.cluster, self.local)
    }

    /// How far the cluster's time is ahead of the own clock, and how far behind; one of them is 0.
    pub(crate) fn offset(self) -> (Millis, Millis) {
        (self.cluster.since(self.local), self.local.since(self.cluster))
    }
}

/// The distance between two times, in either order.
fn difference(one: Timestamp, other: Timestamp) -> Millis {
    one.since(other).max(other.since(one))
}

/// Moves a time by the distance between `from` and `to`.
fn shifted(at: Timestamp, from: Timestamp, to: Timestamp) -> Timestamp {
    Timestamp(at.0.saturating_add(to.0).saturating_sub(from.0))
}

/// Converts the times in a message of an agent to the cluster's time, by how old they were when the agent sent it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgentClock {
    /// The agent's clock when it sent the message. `None` from agents of versions that do not send it: their times are
    /// taken as they are.
    sent_at: Option<Timestamp>,
    now: Timestamp,
}

impl AgentClock {
    pub(crate) fn new(sent_at: Option<Timestamp>, now: Timestamp) -> AgentClock {
        AgentClock { sent_at, now }
    }

    pub(crate) fn cluster_time(self, at: Timestamp) -> Timestamp {
        self.sent_at.map_or(at, |sent_at| shifted(at, sent_at, self.now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Millis = Millis::from_secs(3_600);

    #[test]
    fn time_continues_from_the_log_if_the_own_clock_differs() {
        let last = Timestamp(1_000_000_000);
        for local in [last + HOUR, Timestamp(last.0 - HOUR.0), last] {
            let mut clock = Clock::resume(last);
            clock.begin_step(local);
            assert_eq!(clock.now(), last);
            clock.begin_step(local + Millis(5_000));
            assert_eq!(clock.now(), last + Millis(5_000));
            // The time in a new log entry takes precedence over the own clock.
            clock.learn(last + Millis(4_000));
            assert_eq!(clock.now(), last + Millis(4_000));
            clock.begin_step(local + Millis(7_000));
            assert_eq!(clock.now(), last + Millis(6_000));
            let mapping = clock.mapping();
            assert_eq!(mapping.cluster_time(local + Millis(8_000)), last + Millis(7_000));
            assert_eq!(mapping.local_time(last + Millis(7_000)), local + Millis(8_000));
        }
    }

    #[test]
    fn time_starts_with_the_own_clock_if_the_log_has_none() {
        let mut clock = Clock::resume(Timestamp(0));
        clock.begin_step(Timestamp(50_000));
        assert_eq!(clock.now(), Timestamp(50_000));
        clock.begin_step(Timestamp(50_010));
        assert_eq!((clock.now(), clock.correction()), (Timestamp(50_010), None));
        clock.set_wall_clock(Timestamp(9_000_000));
        assert_eq!((clock.now(), clock.correction()), (Timestamp(50_010), Some(Timestamp(9_000_000))));
    }

    #[test]
    fn agent_times_keep_their_age_if_the_agents_clock_differs() {
        let now = Timestamp(1_000_000_000);
        for sent_at in [Timestamp(60_000), now + HOUR] {
            let clock = AgentClock::new(Some(sent_at), now);
            assert_eq!(clock.cluster_time(Timestamp(sent_at.0 - 12_000)), Timestamp(now.0 - 12_000));
            assert_eq!(clock.cluster_time(sent_at + Millis(3_000)), now + Millis(3_000));
        }
        assert_eq!(AgentClock::new(None, now).cluster_time(Timestamp(7)), Timestamp(7));
    }
}
