//! Removes the objects that `wharf compose run` has left, because it was detached or killed.

use client::{
    Client,
    query::{self, StatusQuery},
    value_sets, volumes,
};
use model::{Millis, Name, ObjectKey, RunResult, Service, ServiceKey, ValueSetKind};
use proto::v1;

use super::follow;
use crate::{
    exit::{Failure, OrFail as _},
    verbs::containers::job,
};

/// The annotation of a copied config or secret, with the name of its job.
pub(super) const COPY_FOR: &str = "wharf/copy-for";

/// The beginning of the names of a run's anonymous volumes. The owner in them is empty, so no service has such a volume.
const VOLUME_PREFIX: &str = "anon----run-";

/// How long the job of `run -d` remains after its success, so that its result can be read.
const DETACHED_JOB_KEPT: Millis = Millis::from_secs(3_600);

pub(super) fn new_volume_name() -> Result<Name, Failure> {
    format!("{VOLUME_PREFIX}{:016x}", job::random_key()?).parse().or_fail("the volume has no valid name")
}

pub(super) fn is_volume_of_run(volume: &Name) -> bool {
    volume.as_str().starts_with(VOLUME_PREFIX)
}

/// Waits until a job is gone, and deletes its anonymous volumes.
pub(super) async fn remove_after(client: &mut Client, job: ServiceKey) -> Result<(), Failure> {
    follow::until(client, std::slice::from_ref(&job), |found| found.is_empty().then_some(())).await?;
    remove_volumes(client, &job.namespace).await
}

async fn remove_volumes(client: &mut Client, namespace: &Name) -> Result<(), Failure> {
    for found in volumes::list_again(client, Some(namespace)).await?.volumes {
        let key = &found.volume.key;
        if is_volume_of_run(&key.name) && found.users().is_empty() {
            // Its node may be down. The next command tries again.
            let _ = client
                .remove_volume(v1::RemoveVolumeRequest { volume: Some(key.into()), keeps_data: false })
                .await;
        }
    }
    Ok(())
}

/// Deletes detached runs that have succeeded some time ago, and the copies and volumes that runs without a job have left.
pub(super) async fn remove(client: &mut Client, namespace: &Name) -> Result<(), Failure> {
    let mut copies = Vec::new();
    for kind in [ValueSetKind::Config, ValueSetKind::Secret] {
        let sets = value_sets::list(client, kind, Some(namespace)).await?.sets;
        let sets = sets.iter().filter_map(|status| value_sets::set(status).ok());
        copies.extend(sets.filter_map(|set| Some((set.annotations.get(COPY_FOR)?.clone(), set.key))));
    }
    // After the sets, so that the job of each new copy is known.
    let status = query::status(client, StatusQuery::namespace(namespace)).await?;
    let is_over = |job: &&Service| {
        let success = job
            .runs
            .own()
            .next_back()
            .and_then(|run| run.end.as_ref())
            .filter(|end| end.result == RunResult::Succeeded);
        job.run_of().is_some() && success.is_some_and(|end| status.now.since(end.at) > DETACHED_JOB_KEPT)
    };
    let (over, others): (Vec<_>, Vec<_>) =
        status.services.iter().map(|found| &found.service).partition(is_over);
    copies.retain(|(job, _)| others.iter().all(|other| other.key.name.as_str() != job));
    let jobs = over.into_iter().map(|job| ObjectKey::Service(job.key.clone()));
    let objects = Vec::from_iter(jobs.chain(copies.into_iter().map(|(_, key)| ObjectKey::ValueSet(key))));
    if !objects.is_empty() {
        // Another command may be deleting them too. The next one tries again.
        let _ = client.delete(v1::DeleteRequest::from_iter(&objects)).await;
    }
    remove_volumes(client, namespace).await
}
