//! The problems of volumes on lost nodes: those that cannot be recovered, and those that have returned to a backup.

use data_planner::losses::{due_at, remedy};
use manager::View;
use model::{Problem, ProblemKind, Severity, Subject, Timestamp, Volume, schedule::utc};
use store::ReportedCopies;

pub(super) fn problems(view: &View, now: Timestamp) -> impl Iterator<Item = Problem> {
    view.state.volumes().iter().filter_map(move |volume| {
        let (key, reason) =
            (&volume.key, unrecovered(view, volume, now).or_else(|| recovered(view, volume))?);
        let affected = view.state.mounting_services(key).map(|service| service.key.clone()).collect();
        let (subject, command) = (Subject::Volume(key.clone()), format!("wharf volume describe {key}"));
        Some(Problem {
            affected,
            ..Problem::new(ProblemKind::VolumeData, Severity::Warning, subject, reason, command)
        })
    })
}

fn unrecovered(view: &View, volume: &Volume, now: Timestamp) -> Option<String> {
    let (cluster, key) = (ReportedCopies { state: &view.state, observed: &view.observed }, &volume.key);
    due_at(cluster, volume).filter(|due| *due <= now)?;
    let node = view.state.node_name(volume.current.node);
    if let Some(restore) = view.state.backups().restore(&model::BackupSubject::Volume(key.clone())) {
        return Some(format!(
            "node {node} is lost, and its recovery has failed so far: {}",
            restore.failure.as_ref()?.reason
        ));
    }
    Some(format!("node {node} is lost, and the volume keeps waiting: {}", remedy(cluster, volume).err()?))
}

fn recovered(view: &View, volume: &Volume) -> Option<String> {
    let (left, backup_at) = volume.kept.iter().rev().find_map(|kept| Some((kept.copy, kept.newer_than?)))?;
    let (key, id, node) = (&volume.key, left.id, view.state.node_name(left.node));
    let choice = match view.observed.is_ready(left.node) {
        true => format!("which is back: `wharf volume adopt {key} --copy {id}` returns to them, and"),
        false => "which has not returned:".to_owned(),
    };
    Some(format!(
        "it was recovered from the backup of {}. The later writes are only on node {node}, {choice} `wharf volume rm \
         {key} --copy {id}` gives them up",
        utc(backup_at)
    ))
}
