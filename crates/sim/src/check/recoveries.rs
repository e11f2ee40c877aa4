//! The loss of a database's host: the faults that are aimed at it, and the return of the database without a person.
//!
//! A host that is awaited stays away, and users leave its node alone, until the database runs on other hosts. The rules
//! for the data and its writers are in `volumes`.

use model::{Millis, Replica, RestoreCause, Slot, Volume};
use store::{BackupChange, Command, State};

use super::timing::SLACK;
use crate::{
    plan::{Absence, Holder},
    world::World,
};

/// The time after the last fault within which a database runs again. It includes the late start of an agent, and the longest
/// pause between two attempts of a restore.
const RETURN_WITHIN: Millis = Millis(180_000);
/// The uncertainty of a backup's age at the last contact with its node: a heartbeat, and the time to record a loss.
const AGE_MARGIN: Millis = Millis(5_000);

impl World {
    pub(crate) fn begin_absence(&mut self, of: Holder, absence: Absence) {
        let Some(node) =
            self.node_of(of).filter(|_| self.awaited_node.is_none() && self.failovers.rebooting.is_none())
        else {
            return;
        };
        self.cx.log(format_args!("node {node}: is the host of this fault"));
        self.note_forecast(node);
        match absence {
            Absence::Partition { lasts } => self.partition(node, lasts),
            Absence::LongPartition => {
                self.awaited_node = self.can_leave(node).then_some(node);
                self.partition(node, self.plan.calm_at.since(self.cx.now) + RETURN_WITHIN + RETURN_WITHIN);
            }
            Absence::Death { removed_after } if self.is_dispensable_host(node) => {
                self.awaited_node = (removed_after.is_none() && self.can_leave(node)).then_some(node);
                self.lose_host(node, removed_after.unwrap_or_default());
            }
            Absence::DiskFailure { lasts } => {
                self.awaited_node = (lasts.is_none() && self.can_leave(node)).then_some(node);
                let until_left = self.plan.calm_at.since(self.cx.now) + RETURN_WITHIN + RETURN_WITHIN;
                let lasts = lasts.or(self.awaited_node.map(|_| until_left)).unwrap_or(Millis(40_000));
                let (now, earlier) = (self.cx.now, self.nodes[node].disk_failure.take());
                // Heartbeats may not show a short recovery between two failures.
                let (ongoing, over) = match earlier {
                    Some(earlier) if now < earlier.end + AGE_MARGIN => (Some(earlier.start), None),
                    other => (None, other),
                };
                self.failovers.earlier_disk_failures.extend(over.map(|failure| (node, failure)));
                self.nodes[node].disk_failure = Some(ongoing.unwrap_or(now)..now + lasts);
                self.plan.gentle = false;
            }
            Absence::DeathInReboot => self.begin_reboot(node),
            Absence::Reboot | Absence::Death { .. } => {
                self.reboot(node);
                // Servers count the replicas of the host as available until they know better.
                self.plan.gentle = false;
            }
        }
    }

    fn node_of(&self, holder: Holder) -> Option<usize> {
        let state = self.logs.state_at(self.agreement.newest())?;
        let mut members = state.replicas_of(self.plan.database.as_ref()?).filter(|it| self.serves(it));
        let member = match holder {
            Holder::FirstVolume => return self.node_of_database(),
            Holder::Primary => members.find(|member| self.primary.is(member.id)),
            Holder::Standby => members.find(|member| !self.primary.is(member.id)),
        }?;
        self.nodes.iter().position(|node| Some(node.info.id) == member.node)
    }

    fn volumes_on<'a>(&self, state: &'a State, node: usize) -> impl Iterator<Item = &'a Volume> + use<'a> {
        let id = self.nodes[node].info.id;
        state.volumes().iter().map(|volume| &**volume).filter(move |volume| volume.current.node == id)
    }

    /// Whether users have a way to replace all volumes of a host: `wharf backup recover-host`, or other members.
    fn is_dispensable_host(&self, node: usize) -> bool {
        self.logs.state_at(self.agreement.newest()).is_some_and(|state| {
            state.backups().are_on() || self.volumes_on(state, node).all(|it| it.membership.is_some())
        })
    }

    /// Whether each volume of the database on a host has other members, or a backup that is recent enough.
    fn can_leave(&self, node: usize) -> bool {
        let Some(state) = self.logs.state_at(self.agreement.newest()) else { return false };
        let is_of_database = |volume: &&Volume| {
            state.mounting_services(&volume.key).any(|it| Some(&it.key) == self.plan.database.as_ref())
        };
        self.volumes_on(state, node).filter(is_of_database).all(|volume| {
            let limit = state.failover_of(&volume.key).map(|failover| failover.max_backup_age);
            let is_recent = |at| limit.is_none_or(|limit| self.cx.now.since(at) + AGE_MARGIN <= limit);
            volume.membership.is_some() || self.backed_up_at(state, &volume.key).is_some_and(is_recent)
        })
    }

    pub(super) fn check_return(&mut self) {
        self.check_failover();
        let (Some(node), Some(key)) = (self.awaited_node, &self.plan.database) else { return };
        let Some(state) = self.logs.state_at(self.agreement.newest()) else { return };
        let is_back =
            |replica: &Replica| replica.node != Some(self.nodes[node].info.id) && self.serves(replica);
        let mut slots = (1..=state.service(key).map_or(0, |it| it.wanted())).filter_map(Slot::new);
        match slots.find(|slot| !state.replicas_of(key).any(|it| it.slot == *slot && is_back(it))) {
            None => {
                self.cx.log(format_args!("{key} has returned without node {node}"));
                (self.awaited_node, self.nodes[node].unreachable_until) = (None, self.cx.now);
                self.nodes[node]
                    .disk_failure
                    .iter_mut()
                    .for_each(|failure| failure.end = failure.end.min(self.cx.now));
            }
            Some(slot) if self.cx.now > self.plan.calm_at + RETURN_WITHIN => {
                let view = self.leading().and_then(|leader| self.servers[leader].published.as_ref());
                let detail = format!("{key}.{slot} waits on {:?}", view.map(|view| view.waiting_on(key)));
                self.cx.violate("a database leaves a lost host without a person", detail);
            }
            Some(_) => {}
        }
    }

    /// Checks that a leader gives up writes only after the time that the users of the volume have stated, and no more
    /// than they have allowed.
    pub(super) fn check_recovery_time(&mut self, decider: usize, before: &State, command: &Command) {
        let Command::Backups { change: BackupChange::Restore { restores, .. }, .. } = command else { return };
        let unattended = restores.iter().filter(|(_, restore)| restore.cause == RestoreCause::Unattended);
        for volume in unattended.filter_map(|(subject, _)| before.volumes().get(subject.volume()?)) {
            let stated =
                before.mounting_services(&volume.key).filter_map(|it| before.recover_after(it)).max();
            let heard_at = self.servers[decider].heard_at(volume.current.node);
            let host = self.nodes.iter().find(|node| node.info.id == volume.current.node);
            let failure = host.and_then(|host| host.disk_failure.as_ref());
            let has_failed = before.node(volume.current.node).is_some_and(|node| node.disk_failure.is_some());
            let heard_at =
                failure.filter(|_| has_failed).map_or(heard_at, |failure| heard_at.min(failure.start));
            let failover = before.failover_of(&volume.key);
            let stated = failover.map(|failover| failover.after).or(stated);
            let last_write =
                self.volumes.last_write(volume.current.id).map_or(heard_at, |at| at.min(heard_at));
            let age = self.backed_up_at(before, &volume.key).map(|at| {
                // A restored copy has the age that its backup had on the earlier node.
                let holds = |node: &usize| volume.copies().any(|copy| copy.node == self.nodes[*node].info.id);
                let latest = self
                    .nodes
                    .iter()
                    .enumerate()
                    .filter_map(|(node, it)| Some((node, it.disk_failure.clone()?)));
                let all = self.failovers.earlier_disk_failures.iter().cloned().chain(latest);
                let failures = all.filter(|(node, _)| holds(node)).map(|(_, failure)| failure);
                let unwritable: u64 =
                    failures.map(|it| it.end.min(last_write).since(it.start.max(at)).0).sum();
                Millis(last_write.since(at).0.saturating_sub(unwritable))
            });
            if failover
                .is_some_and(|failover| age.is_none_or(|age| age > failover.max_backup_age + AGE_MARGIN))
            {
                self.cx.violate(
                    "a failover takes no older backup than stated",
                    format!("{}: {age:?}", volume.key),
                );
            }
            let is_removed = before.node(volume.current.node).is_none();
            if stated.is_none_or(|after| !is_removed && self.cx.now + SLACK < heard_at + after) {
                let detail = format!("{} after {} of {stated:?}", volume.key, self.cx.now.since(heard_at));
                self.cx.violate("recoveries do not begin too early", detail);
            }
        }
    }
}
