//! Runs the tasks that [`data_planner::Planner`] chooses, and records their results.
//!
//! Servers never talk to the destination, because their sandbox allows no writes to a mounted folder. `remote` lets an
//! agent do that, and `work` has the steps of each kind of task. A task ends on its node when its stream is dropped.

mod remote;
mod work;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use data_planner::{Now, Planner, Task};
use manager::{Request, View};
use model::{BackupSubject, ClusterId};
use parking_lot::Mutex;
use proto::v1::backup_report::Progress;
use store::ReportedCopies;
use tokio::time::sleep;

pub(crate) use self::remote::{Remote, refused_deletion};
use super::Leader;
use crate::{clock, tasks::Subtasks};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The facts that the loop shares with the handlers of requests.
#[derive(Clone, Debug)]
pub(crate) struct Running {
    pub(crate) cluster: ClusterId,
    pub(crate) progress: Arc<Mutex<BTreeMap<BackupSubject, Progress>>>,
}

pub(crate) fn now(view: &View) -> Now {
    Now { cluster: view.clock.cluster_time(clock::now()), wall: clock::wall() }
}

pub(super) async fn run(leader: Leader) {
    let (mut planner, mut tasks) = (Planner::new(leader.backups.cluster), Subtasks::new());
    leader.backups.progress.lock().clear();
    loop {
        let view = leader.event_loop.local_view();
        for task in planner.begin(ReportedCopies { state: &view.state, observed: &view.observed }, now(&view))
        {
            let leader = leader.clone();
            tasks.spawn(async move { (attempt(&leader, &task).await, task) });
        }
        drop(view);
        tokio::select! {
            Some((has_succeeded, task)) = tasks.join_next() => {
                leader.backups.progress.lock().retain(|subject, _| !task.subjects.contains(subject));
                planner.end(&task, has_succeeded);
            }
            () = sleep(CHECK_INTERVAL) => {}
        }
    }
}

/// Returns whether the task has succeeded.
async fn attempt(leader: &Leader, task: &Task) -> bool {
    let mut views = leader.event_loop.views();
    let recorded = async {
        leader.event_loop.view().await?;
        let changes = tokio::select! {
            changes = work::execute(leader, task) => changes?,
            _ = views.wait_for(|view| !task.is_wanted(&view.state)) => return Ok(false),
        };
        for change in changes {
            record(leader, change).await?;
        }
        Ok::<_, tonic::Status>(true)
    };
    let status = match recorded.await {
        Ok(has_succeeded) => return has_succeeded,
        Err(status) => status,
    };
    tracing::warn!(subjects = ?task.subjects, error = status.message(), "a task of the backups has failed");
    // The restart of an agent is no failure. If the task never ends, it becomes overdue.
    let failure = task.record(task.subjects.clone(), Err(status.message().to_owned()), clock::wall());
    if status.code() == tonic::Code::Unavailable || record(leader, failure).await.is_err() {
        sleep(CHECK_INTERVAL).await;
    }
    false
}

/// Returns once the local view has the change.
async fn record(leader: &Leader, change: store::BackupChange) -> Result<(), tonic::Status> {
    let reply =
        leader.event_loop.request(Request::Backup(change)).await.map_err(crate::grpc_errors::stopped)?;
    reply.map_err(crate::grpc_errors::request_error)?;
    leader.event_loop.view().await.map(drop)
}
