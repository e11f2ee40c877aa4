//! Failover: the volumes of a service continue with a recent backup on another node if their own one is lost.
//!
//! It is `recoverAfter` with three additions: frequent backups, a limit for their age, and a lease that lasts as long as
//! the waiting time. The setting is part of the template for the same reason as [`OnPartition`].

use crate::{
    Millis, Mode, Mount, OnPartition, Replica, ReplicaTemplate, RolloutPhase, ScriptState, Service,
    ServiceSpec, Settings,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The time for which wharf waits for a silent node, from its last contact.
    pub after: Millis,
    /// How old the last backup may be at that contact.
    pub max_backup_age: Millis,
}

impl Default for Failover {
    fn default() -> Failover {
        Failover { after: Millis::from_secs(300), max_backup_age: Millis::from_secs(300) }
    }
}

impl Failover {
    /// Returns the time between two backups. One of them can fail without exceeding the limit.
    pub fn backup_interval(self) -> Millis {
        Millis(self.max_backup_age.0 / 5 * 2)
    }

    /// Returns the part of the waiting time that follows the usual lease, at whose end the node counts as down.
    pub fn beyond_lease(self) -> Millis {
        Millis(self.after.0.saturating_sub(Settings::default().node_lost_after.0))
    }
}

fn is_writable(mount: &Mount) -> bool {
    match mount {
        Mount::Volume { read_only, .. } => !read_only,
        Mount::HostPath { read_only, pin, .. } => !read_only && pin.is_some(),
        Mount::Tmpfs { .. } | Mount::Image { .. } | Mount::Nfs { .. } | Mount::Values { .. } => false,
    }
}

impl ReplicaTemplate {
    /// Returns the time for which a replica may run after the lease of its node has ended. `None`: it needs no lease.
    pub fn lease_extension(&self) -> Option<Millis> {
        match self.on_partition {
            OnPartition::Stop => Some(Millis::ZERO),
            OnPartition::Continue => {
                self.failover.filter(|_| self.mounts().any(is_writable)).map(Failover::beyond_lease)
            }
        }
    }

    pub fn can_write_to(&self, volume: &crate::Name) -> bool {
        self.mounts()
            .any(|mount| is_writable(mount) && mount.volume().or(mount.on_write_volume()) == Some(volume))
    }

    /// Whether a replica writes to no volume after its node has been silent for long enough.
    pub fn is_fenced(&self) -> bool {
        self.on_partition == OnPartition::Stop || self.failover.is_some()
    }

    /// Returns the name of the setting for which a replica needs a lease.
    pub fn lease_setting(&self) -> &'static str {
        match self.on_partition {
            OnPartition::Stop => "onPartition: stop",
            OnPartition::Continue => "failover",
        }
    }
}

impl ServiceSpec {
    /// Whether the service has volumes that a failover could restore. Members fill each other's, and those of a global
    /// service belong to their node.
    pub fn can_fail_over(&self) -> bool {
        let has_volumes = self.template.mounts().any(|it| it.volume().or(it.on_write_volume()).is_some());
        has_volumes && !self.has_members() && self.mode != Mode::Global
    }
}

impl Service {
    /// Whether a replica is a script that has done its work, and so writes no more.
    pub fn has_finished(&self, replica: &Replica) -> bool {
        replica.run.is_none() && self.spent_slots().get(&replica.slot) == Some(&ScriptState::Succeeded)
    }

    /// Whether a writer with `failover` stops for a [`crate::Reboot`]. A paused rollout would not start it again.
    pub fn is_stopped_for_reboot(&self, replica: &Replica) -> bool {
        !self.has_finished(replica) && !matches!(self.rollout.phase, RolloutPhase::Paused { .. })
    }
}
