//! Stands in for the leader's loop of backups, with the real planner.

use data_planner::{Choice, Now, Planner, Recovery, Task, Work};
use manager::Request;
use model::{
    BackupDestination, BackupStorage, BackupSubject, ClusterId, IdSource, NodeId, RestoreCause, SecretText,
    StoredBackup, Timestamp, VolumeKey,
};
use store::{BackupChange, ReportedCopies};

use super::Test;

impl Test {
    pub(super) fn copies(&self) -> ReportedCopies<'_> {
        ReportedCopies { state: &self.view().state, observed: &self.view().observed }
    }

    pub(super) fn change_backups(&mut self, change: BackupChange) -> String {
        self.send(Request::Backup(change))
    }

    /// Sets a destination, which requests backups of everything.
    pub(super) fn set_up_backups(&mut self) {
        let secret = || SecretText(String::new());
        let storage = BackupStorage {
            location: "/backups".to_owned(),
            region: None,
            access_key: String::new(),
            secret_key: secret(),
            ca: None,
            session_token: None,
        };
        let destination = Some(BackupDestination::new(storage, secret(), self.script.cluster.now));
        self.change_backups(BackupChange::Configure { destination });
    }

    /// Returns the backups and restores of volumes that are due.
    pub(super) fn tasks(&self) -> Vec<Task> {
        let now = Now { cluster: self.script.cluster.now, wall: self.script.cluster.now };
        let mut tasks = Planner::new(ClusterId(1)).begin(self.copies(), now);
        tasks.retain(|task| task.subjects.iter().all(|subject| subject.volume().is_some()));
        tasks
    }

    /// Records the success of a task. Returns the backup that it has stored.
    pub(super) fn complete(&mut self, task: &Task) -> Option<StoredBackup> {
        assert!(task.node.is_ok(), "{:?}", task.node);
        let backup = match &task.work {
            Work::Save(backup) => Some(StoredBackup { id: format!("b{}", self.requests), ..backup.clone() }),
            Work::Restore(_) | Work::Check | Work::Prune => None,
        };
        self.change_backups(task.record(task.subjects.clone(), Ok(backup.clone()), Timestamp(0)));
        self.run("tick");
        backup
    }

    pub(super) fn complete_tasks(&mut self) -> Vec<StoredBackup> {
        self.tasks().iter().filter_map(|task| self.complete(task)).collect()
    }

    /// Does what `wharf backup restore` asks for.
    pub(super) fn order_restore(&mut self, key: VolumeKey, all: &[StoredBackup]) {
        let (state, subject) = (&self.view().state, BackupSubject::Volume(key));
        let backup = Choice { all, id: "", not_after: None }.of(&subject).next();
        let mut recovery = Recovery([(subject.clone(), (subject, backup))].into());
        recovery.add_members(state, all);
        let restores =
            recovery.restores(state, RestoreCause::Request, None, &mut IdSource::new(self.requests));
        self.change_backups(BackupChange::Restore { restores, lost: None });
    }

    /// Returns the order of `wharf backup recover-host`, as it is planned now.
    pub(super) fn host_recovery(&self, node: u64, all: &[StoredBackup]) -> BackupChange {
        let recovery = Choice { all, id: "", not_after: None }.for_host(self.copies(), NodeId(node));
        let ids = &mut IdSource::new(self.requests);
        let restores = recovery.restores(&self.view().state, RestoreCause::LostHost, None, ids);
        assert_eq!(restores.len(), 1);
        BackupChange::Restore { restores, lost: Some(NodeId(node)) }
    }

    /// Lets a node fall silent until it counts as down, and for some more seconds.
    pub(super) fn lose(&mut self, node: u64, seconds: u64) {
        self.run(&format!("bye n{node}; tick 160; advance {seconds}s; tick 2"));
    }

    pub(super) fn problems(&mut self) -> String {
        self.run("problems")
    }
}
