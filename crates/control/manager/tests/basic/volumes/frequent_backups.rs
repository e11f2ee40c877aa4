//! Backups every two minutes: their number, unchanged volumes, and the pruning beside them.

use data_planner::{Catalog, Now, Planner, Task, Work};
use model::{
    BackupDestination, BackupSubject, ClusterId, Millis, Retention, StoredBackup, Timestamp, Version,
};
use store::{BackupChange, Command, ReportedCopies, State};

use super::{Test, data};

const INTERVAL: Millis = Millis::from_secs(120);
const PER_HOUR: usize = 30;

/// The loop of a leader and its destination, with a state of their own, so that a month takes seconds.
struct Leader {
    test: Test,
    state: State,
    planner: Planner,
    stored: Vec<StoredBackup>,
    now: Timestamp,
}

impl Leader {
    /// Returns a leader that has made the first backups.
    fn new() -> Leader {
        let mut test = Test::new("");
        test.set_up_backups();
        let (state, now) = (test.backup(), test.script.cluster.now);
        let schedule = Some("*/2 * * * *".to_owned());
        let destination =
            state.backups().destination().map(|it| BackupDestination { schedule, ..it.clone() });
        let mut leader = Leader { test, state, planner: Planner::new(ClusterId(1)), stored: Vec::new(), now };
        leader.apply(BackupChange::Configure { destination });
        leader.round(Data::Changed);
        leader
    }

    fn apply(&mut self, change: BackupChange) {
        let version = Version(self.state.version().0 + 1);
        self.state.apply(version, Command::Backups { change, at: self.now }).unwrap();
    }

    fn begin(&mut self) -> Vec<Task> {
        let cluster = ReportedCopies { state: &self.state, observed: &self.test.view().observed };
        self.planner.begin(cluster, Now { cluster: self.now, wall: self.now })
    }

    /// Lets two minutes pass, and completes all due tasks.
    fn round(&mut self, data: Data) {
        self.now = self.now + INTERVAL;
        self.begin().iter().for_each(|task| self.complete(task, data));
    }

    fn complete(&mut self, task: &Task, data: Data) {
        let backup = match &task.work {
            Work::Save(planned) => {
                let catalog = (data == Data::Unchanged).then(|| Catalog::new(self.stored.clone()));
                let reused = catalog.and_then(|catalog| Some(task.reusable(&catalog)?.id.clone()));
                let id = reused.clone().unwrap_or_else(|| self.state.version().0.to_string());
                let backup = StoredBackup { id, ..planned.clone() };
                self.stored.extend(reused.is_none().then(|| backup.clone()));
                Some(backup)
            }
            Work::Prune => {
                let expired = data_planner::expired(&self.state, &self.stored, &[]);
                self.stored.retain(|backup| !expired.contains(&backup.id));
                None
            }
            Work::Check | Work::Restore(_) => None,
        };
        self.apply(task.record(task.subjects.clone(), Ok(backup), self.now));
        self.planner.end(task, true);
    }

    fn last(&self) -> &StoredBackup {
        self.state.backups().of_volume(&data()).unwrap().last.as_ref().unwrap()
    }

    fn count(&self) -> usize {
        self.stored.iter().filter(|it| it.subjects.contains_key(&BackupSubject::Volume(data()))).count()
    }

    fn begin_pruning(&mut self) -> Task {
        self.apply(BackupChange::Request { subjects: vec![BackupSubject::Prune] });
        self.begin().into_iter().find(|task| matches!(task.work, Work::Prune)).unwrap()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Data {
    Changed,
    Unchanged,
}

#[test]
fn a_month_of_backups_leaves_the_destination_and_the_state_bounded() {
    let mut leader = Leader::new();
    let (version, events) = (leader.state.version(), leader.state.events().count());
    let records = leader.state.backups().records().count();
    let kept = Retention::USUAL.counts().iter().sum::<u32>() as usize;
    let rounds = 31 * 24 * PER_HOUR;
    for _ in 0..rounds {
        leader.round(Data::Changed);
        assert_eq!(leader.last().at, leader.now);
        // The daily backups of the state are kept by the same rules.
        assert!(leader.count() <= kept + PER_HOUR && leader.stored.len() <= 2 * kept + PER_HOUR);
    }
    // One entry of the log for each backup, and few for the pruning, the check and the state.
    assert!(leader.state.version().0 - version.0 < rounds as u64 * 21 / 20);
    assert_eq!(leader.state.events().count(), events);
    assert_eq!(
        leader.state.backups().records().count(),
        records + [BackupSubject::Prune, BackupSubject::Check].len()
    );
}

#[test]
fn an_unchanged_volume_stays_fresh_with_one_entry_per_hour_and_request() {
    let mut leader = Leader::new();
    for _ in 0..5 * PER_HOUR {
        leader.round(Data::Unchanged);
        assert_eq!(leader.last().at, leader.now);
        assert!(leader.stored.iter().any(|stored| stored.id == leader.last().id));
    }
    assert_eq!(leader.count(), 6);
    leader.apply(BackupChange::Request { subjects: vec![BackupSubject::Volume(data())] });
    leader.begin().iter().for_each(|task| leader.complete(task, Data::Unchanged));
    assert_eq!(leader.count(), 7);
}

#[test]
fn backups_and_restores_continue_during_a_long_pruning() {
    let mut leader = Leader::new();
    assert!(!leader.begin_pruning().is_exclusive);
    for _ in 0..2 * PER_HOUR {
        leader.round(Data::Changed);
        assert_eq!(leader.last().at, leader.now);
    }
    leader.test.order_restore(data(), &leader.stored);
    let restores =
        leader.test.view().state.backups().restores().map(|(it, restore)| (it.clone(), restore.clone()));
    leader.apply(BackupChange::Restore { restores: restores.collect(), lost: None });
    assert!(matches!(leader.begin()[..], [Task { work: Work::Restore(_), .. }]));
}

#[test]
fn the_pruning_of_a_full_destination_runs_alone() {
    let mut leader = Leader::new();
    let shared = leader.begin_pruning();
    leader.now = leader.now + INTERVAL;
    let backup = leader.begin().remove(0);
    leader.planner.repeat_alone(&shared);
    assert!(leader.begin().is_empty());
    leader.complete(&backup, Data::Changed);

    leader.now = leader.now + INTERVAL;
    let [exclusive] = &leader.begin()[..] else { panic!("not one task") };
    assert!(exclusive.is_exclusive && leader.begin().is_empty());
    leader.complete(exclusive, Data::Changed);
    assert!(matches!(leader.begin()[..], [Task { work: Work::Save(_), .. }]));
    assert!(!leader.begin_pruning().is_exclusive);
}
