//! Off-site backups: the loop of the leader with the real planner, a destination, and the recovery of a lost host.

use std::collections::BTreeSet;

use data_planner::{Catalog, Choice, Now, Planner, Task, Work};
use manager::{Request, View};
use model::{
    BackupSubject, ClusterId, IdSource, Millis, NodeId, PendingRestore, RestoreCause, StoredBackup,
    Timestamp, VolumeKey,
};
use store::{BackupChange, ReportedCopies, State};

use super::{Directory, Volumes};
use crate::{
    Exemption,
    plan::{UserRequest, name},
    world::World,
};

/// The schedule of the plan's database, and the age that its last backup may have in a calm cluster.
pub(crate) const SCHEDULE: &str = "*/5 * * * * *";
const MAX_AGE: Millis = Millis(15_000);

#[derive(Debug, Default)]
pub(crate) struct Offsite {
    /// With the term of its leader.
    planner: Option<(Option<u64>, Planner)>,
    running: Vec<Task>,
    /// The tasks whose results are on their way into the log, each with its success.
    ending: Vec<(Task, bool)>,
    stored: Vec<StoredBackup>,
    /// Everything that was ever backed up, in the true order.
    saved: Vec<Saved>,
    /// The backups that the state has ever named as the last one of a subject.
    recorded: BTreeSet<String>,
}

#[derive(Debug)]
struct Saved {
    backup: String,
    volume: VolumeKey,
    at: Timestamp,
    content: u64,
}

impl World {
    pub(crate) fn run_backups(&mut self) {
        let Some(leader) = self.leading().map(|leader| &self.servers[leader]) else { return };
        let Some(view) = leader.published.clone().filter(|view| view.state.backups().are_on()) else {
            return;
        };
        let Some(own_time) = leader.own_time(self.cx.now) else { return };
        let now = Now { cluster: view.clock.cluster_time(own_time), wall: leader.wall.shows(self.cx.now) };
        let Offsite { planner, running, ending, .. } = &mut self.volumes.offsite;
        if planner.take_if(|(term, _)| *term != view.term_led).is_some() {
            running.clear();
            ending.clear();
        }
        let (_, planner) = planner.get_or_insert_with(|| (view.term_led, Planner::new(ClusterId(1))));
        if !self.users.are_waiting() {
            ending.drain(..).for_each(|(task, has_succeeded)| planner.end(&task, has_succeeded));
        }
        let due: Vec<Task> = running.extract_if(.., |_| !self.cx.random.one_in(4)).collect();
        let begun = planner.begin(ReportedCopies { state: &view.state, observed: &view.observed }, now);
        let announcements = Vec::from_iter(begun.iter().filter_map(Task::announcement));
        running.extend(begun);
        announcements.into_iter().for_each(|it| self.user_asks_now(UserRequest::Plain(Request::Backup(it))));
        for task in due {
            let result = task.is_wanted(&view.state).then(|| self.run_backup_task(&task, &view)).flatten();
            self.volumes.offsite.ending.push((task.clone(), matches!(result, Some(Ok(_)))));
            let Some(result) = result else { continue };
            // As in the server, a volume without data has a result of its own.
            let stored = result.as_ref().ok().and_then(Option::as_ref);
            let (done, skipped): (Vec<_>, Vec<_>) = task
                .subjects
                .iter()
                .cloned()
                .partition(|it| stored.is_none_or(|backup| backup.subjects.contains_key(it)));
            for (subjects, result) in [(skipped, Ok(None)), (done, result)] {
                if !subjects.is_empty() {
                    self.user_asks_now(UserRequest::Plain(Request::Backup(
                        task.record(subjects, result, now.wall),
                    )));
                }
            }
        }
    }

    /// `None` if the node has no session.
    fn run_backup_task(&mut self, task: &Task, view: &View) -> Option<Result<Option<StoredBackup>, String>> {
        let id = match &task.node {
            Ok(_) if !self.cx.calm && self.cx.random.one_in(8) => return Some(Err("503".to_owned())),
            Ok(id) => *id,
            Err(reason) => return Some(Err(reason.clone())),
        };
        let node = self.nodes.iter().position(|node| node.info.id == id)?;
        self.connected_server(node, Millis::ZERO)?;
        if self.nodes[node].disk_failure.as_ref().is_some_and(|failure| failure.contains(&self.cx.now)) {
            return Some(Err("503".to_owned()));
        }
        match &task.work {
            // The leader awaits the announcement of a restore, and repeats the task if that has failed.
            Work::Restore(restores)
                if task.announcement().is_some()
                    && restores
                        .values()
                        .any(|it| view.state.volumes().expiry_of(it.copy_on(id)).is_none()) =>
            {
                return None;
            }
            Work::Save(backup) => return Some(Ok(self.store_backup(task, backup))),
            Work::Prune => self.prune(view),
            Work::Check => {}
            Work::Restore(restores) => {
                for (volume, restore) in
                    restores.iter().filter_map(|(it, restore)| Some((it.volume()?, restore)))
                {
                    let Offsite { saved, stored, recorded, .. } = &self.volumes.offsite;
                    // A backup whose result was lost with its leader has not counted as made.
                    let counts = |it: &Saved| {
                        restore.cause != RestoreCause::Unattended || recorded.contains(&it.backup)
                    };
                    let newest = saved.iter().rfind(|it| it.volume == *volume && counts(it))?;
                    if newest.backup != restore.backup || stored.iter().all(|it| it.id != restore.backup) {
                        self.cx.violate(
                            "a lost host returns with its last backup",
                            format!("{restore:?} of {newest:?}"),
                        );
                    }
                    let directory =
                        Directory { content: Some(newest.content), ..Directory::empty(volume, node) };
                    self.volumes.uploaded.insert(restore.copy_on(id), newest.content);
                    self.volumes.copies.entry(restore.copy_on(id)).or_insert(directory);
                }
            }
        }
        Some(Ok(None))
    }

    fn store_backup(&mut self, task: &Task, planned: &StoredBackup) -> Option<StoredBackup> {
        let mut backup = Catalog::new(self.volumes.offsite.stored.clone()).order_last(planned);
        backup.id = self.next_number().to_string();
        let (Offsite { saved, stored, .. }, copies) = (&mut self.volumes.offsite, &self.volumes.copies);
        backup.subjects.retain(|subject, _| {
            let Some(volume) = subject.volume().cloned() else { return true };
            let content = task.copy_of(subject).and_then(|copy| copies.get(&copy)?.content);
            saved.extend(content.map(|content| Saved {
                backup: backup.id.clone(),
                volume,
                at: self.cx.now,
                content,
            }));
            content.is_some()
        });
        backup.subjects.first_key_value()?;
        stored.push(backup.clone());
        stored.sort_by_key(|it| (it.sequence, it.at));
        Some(backup)
    }

    fn prune(&mut self, view: &View) {
        let Offsite { saved, stored, .. } = &mut self.volumes.offsite;
        let expired = data_planner::expired(&view.state, stored, &[]);
        stored.retain(|it| !expired.contains(&it.id));
        let mut last = saved.iter().filter_map(|one| saved.iter().rfind(|it| it.volume == one.volume));
        if let Some(lost) = last.find(|it| expired.contains(&it.backup)) {
            self.cx.violate("the last backup of a volume stays", format!("{lost:?}"));
        }
    }

    /// Returns the true time of the backup that the state names as the last one of a volume.
    pub(crate) fn backed_up_at(&self, state: &State, volume: &VolumeKey) -> Option<Timestamp> {
        let last = state.backups().of_volume(volume)?.last.as_ref()?;
        Some(self.volumes.offsite.saved.iter().rfind(|saved| saved.backup == last.id)?.at)
    }

    /// Returns the request of `wharf backup recover-host`.
    pub(crate) fn host_recovery(&self, view: &View, node: NodeId) -> UserRequest {
        let choice = Choice { all: &self.volumes.offsite.stored, id: "", not_after: None };
        let recovery = choice.for_host(ReportedCopies { state: &view.state, observed: &view.observed }, node);
        let restores =
            recovery.restores(&view.state, RestoreCause::LostHost, None, &mut IdSource::new(self.cx.now.0));
        UserRequest::Plain(Request::Backup(BackupChange::Restore { restores, lost: Some(node) }))
    }

    /// Returns the parts that `wharf backup recover-cluster` imports. `None` without a destination.
    pub(crate) fn cluster_recovery(&self, lost: &State) -> Option<Vec<State>> {
        let destination = lost.backups().destination()?.clone();
        let all = &self.volumes.offsite.stored;
        let recovery = Choice { all, id: "", not_after: None }.for_cluster(lost);
        let records = recovery.records(lost, all, &mut IdSource::new(self.cx.now.0));
        Some(lost.clone().import_parts(&name("dashboard"), destination, records))
    }

    /// Takes over the destination of a lost cluster. Replicas must find the data of its last backups.
    pub(crate) fn inherit_backups(&mut self, lost: &State, volumes: Volumes) {
        for volume in lost.volumes().iter().filter(|volume| volumes.offsite.has_backup(volume)) {
            let last = volumes.offsite.saved.iter().rfind(|saved| saved.volume == volume.key);
            self.volumes
                .written
                .extend(last.map(|saved| (volume.key.clone(), (saved.content, volume.current.id))));
        }
        let unsaved = Vec::from_iter(lost.volumes().iter().filter(|it| !volumes.offsite.has_backup(it)));
        self.volumes.replaced.extend(lost.volumes().iter().map(|volume| volume.key.clone()));
        self.volumes.given_up.extend(unsaved.iter().map(|volume| volume.key.clone()));
        self.volumes.abandoned.extend(unsaved.iter().map(|volume| volume.current.id));
        let Offsite { stored, mut saved, .. } = volumes.offsite;
        saved.iter_mut().for_each(|saved| saved.at = self.cx.now);
        self.volumes.offsite = Offsite { stored, saved, ..Offsite::default() };
        self.volumes.last = volumes.last;
    }

    /// Returns a restore that a node could make, or a volume whose schedule is not followed.
    pub(crate) fn unsettled_backups(&self, view: &View) -> Option<String> {
        let state = Some(&view.state).filter(|state| state.backups().are_on())?;
        for (subject, restore) in state.backups().restores() {
            let is_refused = restore.failure.as_ref().is_some_and(|failure| failure.reason != "503");
            let has_no_node = is_refused && !is_plainly_possible(view, subject, restore);
            if !self.cx.exempts(Exemption::NoNodeForRestore, has_no_node) {
                return Some(format!("{subject:?}: {restore:?} is pending"));
            }
        }
        let is_late = |key: &VolumeKey| {
            let last = self.volumes.offsite.saved.iter().rfind(|it| it.volume == *key);
            let is_switching =
                state.volumes().transfer_of(key).is_some_and(|transfer| transfer.is_switching());
            state.backup_users(key).any(|user| user.spec.backup.schedule.is_some())
                && self.volumes.writers_of(key).next().is_some()
                && last.is_none_or(|it| self.cx.now.since(it.at) > MAX_AGE)
                && !self.cx.exempts(Exemption::BackupDuringSwitch, is_switching)
        };
        let late = state.backup_subjects().find(|it: &BackupSubject| it.volume().is_some_and(is_late))?;
        Some(format!("{late} has no recent backup: {:?}", state.backups().record(&late)))
    }
}

impl Offsite {
    pub(super) fn note_recorded(&mut self, state: &State) {
        let last = state.backups().records().filter_map(|(_, record)| record.last.as_ref());
        self.recorded.extend(last.map(|backup| backup.id.clone()));
    }

    pub(super) fn has_backup(&self, volume: &model::Volume) -> bool {
        self.stored.iter().any(|it| {
            it.subjects.get(&BackupSubject::Volume(volume.key.clone())) == Some(&volume.created_at.0)
        })
    }
}

/// Whether a working node has the other volumes of a restore, or has room for users that may run anywhere. It does not
/// ask the scheduler, whose answer it checks.
fn is_plainly_possible(view: &View, subject: &BackupSubject, restore: &PendingRestore) -> bool {
    let state = &view.state;
    let group = state.volume_group(subject.volume());
    let stored = group.volumes.iter().filter_map(|key| Some(state.volumes().next_copy(key)?.node));
    let places = BTreeSet::from_iter(stored.filter(|node| !state.has_lost_volumes(*node)));
    let may_run_anywhere = group.users.iter().all(|user| {
        let (name, rules) = (&user.service.key.name, &user.service.spec.placement);
        let is_avoided = state.services().any(|other| other.spec.placement.apart_from.contains(name));
        let has_neighbours = is_avoided || !rules.with.is_empty() || !rules.apart_from.is_empty();
        rules.nodes.is_empty() && rules.one_per.is_none() && !has_neighbours
    });
    let has_room = |node: &model::Node| {
        let present = state.replicas().filter(|replica| replica.node == Some(node.info.id));
        let present = present.filter_map(|replica| state.revision(&replica.service, replica.revision));
        let arriving = group.users.iter().flat_map(|user| {
            let count = if user.slot.is_some() { 1 } else { user.service.wanted().max(1) };
            let revisions =
                [user.service.revision, user.service.rollout.to].into_iter().chain(user.service.rollout.from);
            let templates = revisions.filter_map(|number| state.revision(&user.service.key, number));
            templates.flat_map(move |revision| std::iter::repeat_n(&*revision.template, count as usize))
        });
        let templates = present.map(|revision| &*revision.template).chain(arriving);
        let (cpu, memory) = templates
            .map(|template| template.reserved())
            .fold((0, 0), |(cpu, memory), it| (cpu + it.cpu.0, memory + it.memory.0));
        cpu <= node.info.cpu.0 && memory <= node.info.memory.0
    };
    state.nodes().any(|node| {
        let id = node.info.id;
        let works = view.observed.is_ready(id) && node.scheduling.is_open() && node.disk_failure.is_none();
        let is_allowed = places.iter().chain(&restore.node).all(|only| *only == id);
        works && is_allowed && (places.contains(&id) || may_run_anywhere && has_room(node))
    })
}
