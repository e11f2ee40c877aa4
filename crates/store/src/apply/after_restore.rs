//! Compares a restored state with the replicas that nodes have kept running, which can be newer.
//!
//! A node gets no assignments before that. The state adopts its replicas under the revision that the state wants, and the
//! node continues to run them as they are, because the template of a replica never changes. If the node had another
//! revision, the service is *outdated*: no new replica of a revision in the backup gets a node, because the old program
//! might damage data that the new one has converted. A deploy, a restart or an undo is the user's decision.

use std::sync::Arc;

use model::{
    AfterRestore, Desired, EventKind, Mode, NodeId, Replica, RevisionNumber, RunningReplica, ServiceKey,
    StopReason, Timestamp, VolumeCopy,
};

use super::{Changes, Outcome};
use crate::State;

impl State {
    pub fn after_restore(&self) -> &AfterRestore {
        &self.after_restore
    }

    /// Prepares a state from a backup for nodes that have continued without it.
    pub fn mark_restored(&mut self) {
        // A user may have adopted them, so they become unknown copies.
        self.volumes.expiring.clear();
        let after = Arc::make_mut(&mut self.after_restore);
        after.unchecked = self.nodes.keys().copied().collect();
        after.generations = self.services.values().map(|it| (it.key.clone(), it.generation)).collect();
        for subject in self.backups.records.clone().keys() {
            // It may have succeeded, and must not replace the data again.
            self.cancel_restore(subject, "the cluster's state was restored", self.latest());
        }
    }

    /// Explains why a revision must not start, with advice. `None` unless its service is outdated.
    pub fn explain_outdated(&self, service: &ServiceKey, revision: RevisionNumber) -> Option<String> {
        (revision <= *self.after_restore.outdated.get(service)?).then(|| {
            format!(
                "{service} was deployed after the backup from which the cluster was restored. Its newer replicas continue, \
                 but none can replace them: deploy your newest file again, or start the older one with `wharf rollout \
                 restart {service}`"
            )
        })
    }

    pub(crate) fn forget_outdated(&mut self, service: &ServiceKey) {
        if self.after_restore.outdated.contains_key(service) {
            Arc::make_mut(&mut self.after_restore).outdated.remove(service);
        }
    }

    /// `running` is `None` for agents that do not report it.
    pub(super) fn check_node(
        &mut self,
        node: NodeId,
        running: Option<Vec<RunningReplica>>,
        at: Timestamp,
    ) -> (Outcome, Changes) {
        Arc::make_mut(&mut self.after_restore).unchecked.remove(&node);
        let mut changes = Changes { nodes: [node].into(), ..Changes::default() };
        let Some(running) = running else { return (Outcome::Done, changes) };
        let wanted = self.replicas_on(node).filter(|it| it.run.is_none() && it.desired == Desired::Running);
        let gone: Vec<_> = wanted.filter(|it| running.iter().all(|one| one.id != it.id)).cloned().collect();
        for replica in gone {
            self.stop(&replica.service, replica.id, StopReason::Surplus, at, &mut changes);
            changes.services.insert(replica.service.clone());
        }
        for one in running {
            changes.services.insert(one.service.clone());
            match self.replica(one.id).map(|known| known.node) {
                None => self.adopt_replica(node, one, at),
                Some(place) if place == Some(node) => {
                    self.set_desired(one.id, Desired::Running, None, &mut changes)
                }
                Some(_) => {}
            }
        }
        changes.services.iter().for_each(|service| self.touch_service(service));
        (Outcome::Done, changes)
    }

    fn adopt_replica(&mut self, node: NodeId, running: RunningReplica, at: Timestamp) {
        let RunningReplica { id, service: key, slot, revision, volumes, reserved } = running;
        let Some(service) =
            self.service(&key).filter(|it| it.deleting_since.is_none() && !it.spec.is_job()).cloned()
        else {
            let change = "it is not in the restored state, so its replica stops; deploy it again".to_owned();
            return self.record_service_event(at, &key, EventKind::Applied { change, slot: Some(slot) });
        };
        // A user has changed the service while this node was away.
        if self.after_restore.generations.get(&key) != Some(&service.generation) {
            return;
        }
        if revision != service.revision {
            let last = self.revisions(&key).next_back().map_or(service.revision, |last| last.number);
            Arc::make_mut(&mut self.after_restore).outdated.entry(key.clone()).or_insert(last);
        }
        let replica = Replica {
            id,
            service: key,
            slot,
            revision: service.revision,
            node: Some(node),
            desired: Desired::Running,
            created_at: at,
            placed_at: Some(at),
            volumes,
            stop_reason: None,
            run: None,
            target: (service.spec.mode == Mode::Global).then_some(node),
            reserved,
        };
        // A replica with other copies stops, and its service waits until a user has adopted them.
        let has_known_copies = self.volume_uses(&replica).iter().all(|used| {
            let copy = replica.volumes.get(&used.key.name).map(|id| VolumeCopy { id: *id, node });
            copy.is_some() && self.volumes.get(&used.key).map(|volume| volume.current) == copy
        });
        if has_known_copies {
            self.put_replica(replica);
        }
    }
}
