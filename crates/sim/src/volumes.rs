//! The volumes on the simulated hosts, and the checks of their data.
//!
//! A replica writes to its volumes when one of its processes starts or ends. A write is a number that grows. So a copy is
//! complete if it contains the last number that any replica has written to the volume.
//!
//! `orders` executes the orders of the leader, and `recovery` follows what happens after a failure or a restore.
//! `requests` follows the users who replace or delete data, and `offsite` makes and restores backups.

pub(crate) mod offsite;
mod orders;
mod recovery;
mod requests;

use std::collections::{BTreeMap, BTreeSet};

use agent_core::ContainerId;
use manager::VolumeRequest;
use model::{
    Assignment, CopyHistory, CopyId, EnvValue, FolderSurvey, Millis, Mount, Slot, Timestamp, VolumeCopy,
    VolumeKey, VolumeUse,
};
use store::State;

use crate::{
    Exemption,
    bug::Bug,
    plan::first_volume,
    world::{SimEvent, World},
};

pub(crate) use orders::{DiskFill, Pass};

/// The time in which a report of one node has its effects on another one.
const REACTION: Millis = Millis(3_000);
/// The node that has the files in pinned paths.
const NODE_WITH_FOLDERS: usize = 0;
const FENCED: &str = "a recovered volume has no writer on its lost host";

#[derive(Debug, Default)]
pub(crate) struct Volumes {
    copies: BTreeMap<CopyId, Directory>,
    /// The last write of each volume, and the copy that received it.
    written: BTreeMap<VolumeKey, (u64, CopyId)>,
    /// The copies that each running process uses.
    users: BTreeMap<ContainerId, Vec<(VolumeUse, CopyId)>>,
    /// The slot of each of these processes, if it belongs to a replica of the plan's stop-first service.
    stop_first_slots: BTreeMap<ContainerId, Slot>,
    /// The history on the disk of each node.
    histories: BTreeMap<usize, CopyHistory>,
    /// Volumes that a restored cluster used before it could know of their newer data. Their data is not checked any more.
    forked: BTreeSet<VolumeKey>,
    /// Volumes whose transfer has failed and that no replica has used since, with the time of the failure.
    interrupted: BTreeMap<VolumeKey, Timestamp>,
    /// The contents of the restored backups that have not become the current copy yet.
    uploaded: BTreeMap<CopyId, u64>,
    /// The copy that each planned restore has announced last, with the request that follows its upload.
    announced: BTreeMap<usize, (VolumeKey, VolumeCopy, VolumeRequest)>,
    /// Copies whose data a user has replaced or removed. A node that has not learnt of that may still write to them.
    abandoned: BTreeSet<CopyId>,
    /// The volumes whose data was replaced by a backup, or given up.
    replaced: BTreeSet<VolumeKey>,
    /// Copies that the cluster itself has replaced by a backup. Nothing may write to them any more.
    fenced: BTreeSet<CopyId>,
    /// The volumes without a backup that the recovery of their host or cluster has removed.
    given_up: BTreeSet<VolumeKey>,
    /// Copies whose deletion a user has asked for.
    released: BTreeSet<CopyId>,
    asked_to_remove: BTreeSet<VolumeKey>,
    /// The remaining steps of the advice about a copy on a full node, the next one last.
    advised_steps: Vec<crate::plan::UserRequest>,
    pub(crate) next_fill: Option<DiskFill>,
    last: u64,
    offsite: offsite::Offsite,
}

/// A copy of a volume on the disk of a node.
#[derive(Clone, Debug)]
struct Directory {
    volume: VolumeKey,
    node: usize,
    /// The last write that it contains.
    content: Option<u64>,
    is_partial: bool,
    /// The last time at which a replica wrote to it.
    used_at: Option<Timestamp>,
}

impl Directory {
    fn empty(volume: &VolumeKey, node: usize) -> Directory {
        Directory { volume: volume.clone(), node, content: None, is_partial: false, used_at: None }
    }
}

impl Volumes {
    fn write(&mut self, now: Timestamp, node: usize, volume: &VolumeKey, id: CopyId) {
        self.last += 1;
        let (content, used_at) = (Some(self.last), Some(now));
        self.copies.insert(id, Directory { content, used_at, ..Directory::empty(volume, node) });
        if !self.abandoned.contains(&id) {
            self.written.insert(volume.clone(), (self.last, id));
        }
    }

    /// Lets an empty copy take the place of the earlier one. Only a member that is told to join may begin without data.
    fn fill_from_members(&mut self, volume: &VolumeKey, id: CopyId) {
        let is_empty = self.copies.get(&id).is_some_and(|directory| directory.content.is_none());
        if is_empty && !self.abandoned.contains(&id) {
            self.abandoned.extend(self.written.remove(volume).map(|(_, earlier)| earlier));
        }
    }

    pub(crate) fn has_replaced_data(&self, volume: &VolumeKey) -> bool {
        self.replaced.contains(volume)
    }

    /// Returns when the last process with a copy has ended. `None` while one runs.
    pub(crate) fn last_write(&self, id: CopyId) -> Option<Timestamp> {
        self.copies.get(&id)?.used_at.filter(|_| !self.is_used(id))
    }

    fn is_used(&self, id: CopyId) -> bool {
        self.users.values().flatten().any(|(_, used)| *used == id)
    }

    fn writers_of(&self, volume: &VolumeKey) -> impl Iterator<Item = &ContainerId> {
        let writers =
            self.users.iter().filter(move |(_, used)| used.iter().any(|(other, _)| other.key == *volume));
        writers.map(|(id, _)| id)
    }

    /// Iterates over the processes that must not run beside one with this use of a copy.
    fn excluded_by(&self, own: &VolumeUse, copy: CopyId) -> impl Iterator<Item = &ContainerId> {
        let may_overlap = move |(other, id): &(VolumeUse, CopyId)| {
            other.key != own.key
                || *id != copy && self.abandoned.contains(id)
                || other.is_shared && own.is_shared && *id == copy
        };
        self.users.iter().filter(move |(_, used)| !used.iter().all(may_overlap)).map(|(id, _)| id)
    }

    /// Whether a node was told that the copy with the last write of a volume is its current one.
    fn is_witness(&self, node: usize, volume: &VolumeKey) -> bool {
        let known = self.histories.get(&node).and_then(|history| history.0.get(volume));
        known.zip(self.written.get(volume)).is_some_and(|(known, (_, newest))| known.id == *newest)
    }
}

impl World {
    /// Creates the missing directories of a replica. The agent lists them within ten seconds.
    pub(crate) fn volumes_prepare(&mut self, node: usize, assignment: &Assignment) {
        for (VolumeUse { key: volume, .. }, id) in assignment.copies() {
            if self.volumes.copies.contains_key(&id) {
                continue;
            }
            self.volumes.copies.insert(id, Directory::empty(&volume, node));
            let incarnation = self.nodes[node].incarnation;
            self.cx.after_between(1, 10_000, SimEvent::VolumesDue { node, incarnation });
        }
    }

    /// Checks that a replica starts with all data, and alone unless all writers share one copy, and lets it write.
    pub(crate) fn volumes_open(&mut self, node: usize, id: &ContainerId, assignment: &Assignment) {
        let used: Vec<(VolumeUse, CopyId)> = assignment.copies().collect();
        let start = assignment.template.main.env.get("WHARF_START");
        for (own, copy) in &used {
            let volume = &own.key;
            if start == Some(&EnvValue::Text("join".to_owned())) {
                self.volumes.fill_from_members(volume, *copy);
            }
            let writer =
                self.volumes.excluded_by(own, *copy).find(|other| other.replica != id.replica).cloned();
            let is_here =
                writer.as_ref().is_some_and(|other| self.nodes[node].host.processes.contains_key(other));
            let directory = self.volumes.copies.get(copy).filter(|directory| directory.node == node);
            let has = directory.and_then(|directory| directory.content);
            let last = self.volumes.written.get(volume).map(|(write, _)| *write);
            if has != last
                && self.cx.exempts(Exemption::DataUnknownAfterRestore, self.could_not_know(node, volume))
            {
                self.cx.log(format_args!("node {node}: the data of {volume} forks"));
                self.volumes.forked.insert(volume.clone());
            }
            if self.volumes.fenced.contains(copy) {
                self.cx.violate(FENCED, format!("{id} starts on node {node} with copy {copy} of {volume}"));
            }
            if copy.is_host_folder()
                && node != NODE_WITH_FOLDERS
                && !self.cx.exempts(Exemption::FolderGivenUp, self.volumes.given_up.contains(volume))
            {
                self.cx.violate(
                    "pinned paths are mounted on the node with their files",
                    format!("{id} on node {node}"),
                );
            }
            let is_left_over = self.volumes.abandoned.contains(copy)
                && (!self.is_wanted(id.replica) || self.connected_server(node, Millis::ZERO).is_none());
            let is_remnant = last.is_none() && self.volumes.given_up.contains(volume);
            let is_checked = !self.volumes.forked.contains(volume) && !is_left_over;
            if is_checked && has != last && !self.cx.exempts(Exemption::RemnantOfVolume, is_remnant) {
                let detail = format!("{id} on node {node}: copy {copy} of {volume} has {has:?} of {last:?}");
                self.cx.violate("replicas start with all data", detail);
            }
            if let Some(writer) = writer.filter(|_| is_checked || is_here) {
                let detail = format!("{id} starts with {volume} while {writer} runs");
                self.cx.violate("a volume has one writer", detail);
            }
            self.volumes.write(self.cx.now, node, volume, *copy);
        }
        if self.plan.stop_first.as_ref() == Some(&assignment.service) && assignment.attempt.is_none() {
            self.check_alone_in_slot(id, assignment.slot, &used);
        }
        if !used.is_empty() {
            self.volumes.users.insert(id.clone(), used);
        }
    }

    fn check_alone_in_slot(&mut self, id: &ContainerId, slot: Slot, used: &[(VolumeUse, CopyId)]) {
        let Volumes { users, stop_first_slots: slots, .. } = &mut self.volumes;
        slots.retain(|id, _| users.contains_key(id));
        let has_same_copy =
            |other| users[other].iter().any(|(_, copy)| used.iter().any(|(_, own)| own == copy));
        let other = slots
            .iter()
            .find(|(other, of)| **of == slot && other.replica != id.replica && has_same_copy(*other));
        if let Some((other, _)) = other {
            self.cx.violate("a stop-first slot has one writer", format!("{id} starts while {other} runs"));
        }
        slots.insert(id.clone(), slot);
    }

    /// Whether a restored cluster had no chance to keep a node away from the outdated data of a volume: the node knows of
    /// no newer copy, and the nodes that do have not reported it in time. Of a volume that the backup lacks, it
    /// learns only from the node with the data.
    fn could_not_know(&self, node: usize, volume: &VolumeKey) -> bool {
        let is_heard = |node: usize| self.connected_server(node, REACTION).is_some();
        let holder = self.volumes.written.get(volume).and_then(|(_, id)| self.volumes.copies.get(id));
        let is_witness = |node: usize| {
            let counts =
                self.backups.volumes.contains(volume) || holder.is_some_and(|copy| copy.node == node);
            counts && self.volumes.is_witness(node, volume)
        };
        let was_reported = (0..self.nodes.len()).any(|other| is_witness(other) && is_heard(other));
        let could_know = is_witness(node) || was_reported && is_heard(node);
        self.backups.was_restored() && !could_know
    }

    /// Lets a process that ends write for the last time.
    pub(crate) fn volumes_close(&mut self, node: usize, id: &ContainerId) {
        for (volume, copy) in self.volumes.users.remove(id).unwrap_or_default() {
            self.volumes.write(self.cx.now, node, &volume.key, copy);
        }
    }

    /// Ends all writers of a host that reboots.
    pub(crate) fn volumes_reboot(&mut self, node: usize) {
        let running: Vec<ContainerId> = self.nodes[node].host.running().map(|(id, _)| id.clone()).collect();
        for (_, copy) in running.iter().filter_map(|id| self.volumes.users.remove(id)).flatten() {
            self.volumes.copies.entry(copy).and_modify(|directory| directory.used_at = Some(self.cx.now));
        }
        if self.cx.has(Bug::UnmountedVolumes) {
            self.volumes.copies.retain(|_, directory| directory.node != node);
        }
    }

    /// Iterates over the recovered volumes whose later writes are still on a node of the cluster.
    pub(crate) fn volumes_with_left_writes(&self, state: &State) -> impl Iterator<Item = &VolumeKey> {
        let left = self.volumes.fenced.iter().filter_map(|id| self.volumes.copies.get(id));
        left.filter(|it| state.node(self.nodes[it.node].info.id).is_some()).map(|it| &it.volume)
    }

    /// Returns the answers of the nodes about a pinned path. `None` until the node with its files has joined.
    pub(crate) fn folder_survey(&self) -> Option<FolderSurvey> {
        let holder =
            self.logs.state_at(self.agreement.newest())?.node(self.nodes[NODE_WITH_FOLDERS].info.id)?;
        let content = (!self.cx.has(Bug::HideFolder)).then(|| (holder.info.name.clone(), "files".to_owned()));
        let answered = self.nodes.iter().map(|node| node.info.name.clone()).collect();
        Some(FolderSurvey {
            with_content: content.into_iter().collect(),
            answered,
            ..FolderSurvey::default()
        })
    }

    /// Returns the node with the first volume of the plan's database, according to the committed state.
    pub(crate) fn node_of_database(&self) -> Option<usize> {
        let volume = first_volume(self.plan.database.as_ref()?);
        let volume = self.logs.state_at(self.agreement.newest())?.volumes().get(&volume)?;
        self.nodes.iter().position(|node| node.info.id == volume.current.node)
    }
}

/// Returns the mount of a service's volume. The rules for read-only ones are the same.
pub(crate) fn mount(service: &model::ServiceKey) -> Mount {
    let read_only = service.name.as_str().ends_with('3');
    Mount::Volume {
        name: service.name.clone(),
        target: "/data".to_owned(),
        read_only,
        size: None,
        owner: None,
        sub_path: None,
        shared: false,
        creation: model::Creation::Immediate,
        checkout: None,
    }
}
