//! Takes back whole releases: for `wharf rollout undo --release`, and after an apply that has failed.

use client::{Client, deploy::Plan, levels::require_level, status::decoded};
use model::{FeatureLevel, ObjectKey, ServiceKey, ValueSetKey};
use proto::v1::{self, apply_result::Outcome};

use crate::{
    args::Waiting,
    exit::{Code, Failure},
    output::{report, say},
    wait::{self, WaitTarget},
};

/// Older servers would ignore the release, and undo one service.
pub async fn require_support(client: &mut Client) -> Result<(), Failure> {
    Ok(require_level(client, FeatureLevel::RELEASES, "taking back a release").await?)
}

pub async fn undo(
    client: &mut Client,
    service: &ServiceKey,
    release: v1::UndoRelease,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    require_support(client).await?;
    let (_, targets) = begin(client, service, release).await?;
    wait::for_replicas(client, targets, waiting).await
}

/// Returns the objects that are taken back, and the targets to wait for.
async fn begin(
    client: &mut Client,
    service: &ServiceKey,
    release: v1::UndoRelease,
) -> Result<(Vec<ObjectKey>, Vec<WaitTarget>), Failure> {
    let request =
        v1::UndoRequest { service: Some(service.into()), to_revision: None, release: Some(release) };
    let answer = client.undo(request).await?.into_inner().release.unwrap_or_default();
    let (mut objects, mut targets) = (Vec::new(), Vec::new());
    for result in answer.value_sets {
        let set = decoded(ValueSetKey::try_from(result.set.unwrap_or_default()))?;
        say(format_args!("{set} has its earlier values again"));
        objects.push(ObjectKey::ValueSet(set));
    }

    for result in answer.results {
        let service = decoded(ServiceKey::try_from(result.service.clone().unwrap_or_default()))?;
        objects.push(ObjectKey::Service(service.clone()));
        if result.outcome() == Outcome::Unspecified {
            say(format_args!("{service} was new, and is deleted; its volumes stay"));
            targets.push(WaitTarget::Gone { service });
        } else {
            say(format_args!("{service} returns to revision {}", result.revision));
            targets.push(WaitTarget::runs(service, result.generation, result.revision));
        }
    }
    Ok((objects, targets))
}

/// Whether the result of a wait is a reason to take its apply back.
pub fn has_failed(code: Code) -> bool {
    !matches!(code, Code::Done | Code::AwaitsPromotion | Code::Superseded | Code::Interrupted)
}

/// Prints the commands that take back an apply, unless it is a first deploy.
pub fn advise(done: &Plan) {
    for (number, service) in done.releases().into_iter().filter(|(_, it)| it.outcome != Outcome::Created) {
        report(&format!(
            "to take back all changes of this apply: wharf rollout undo {} --release={number}\n",
            service.key
        ));
    }
}

/// Takes back an apply whose result was `code`. Returns the result of both.
///
/// A retry does not take back the earlier apply, which may have worked for days in its other services. Nor is a first
/// deploy deleted that only lacks its certificate.
pub async fn take_back(
    client: &mut Client,
    done: &Plan,
    code: Code,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    let mut releases = done.releases();
    releases.retain(|(_, it)| !(it.is_retry || code.is_deployed() && it.outcome == Outcome::Created));
    if releases.is_empty() {
        advise(done);
        return Ok(code);
    }
    let (mut left, mut targets) = (Vec::from_iter(done.changed_objects()), Vec::new());
    for (number, service) in releases {
        say(format_args!("taking back release {number}"));
        let begun =
            begin(client, &service.key, v1::UndoRelease { number: Some(number), downgrade: false }).await;
        let (objects, more) = begun.map_err(|failure| failure.code(Code::FailedAndPaused))?;
        left.retain(|key| !objects.contains(key));
        targets.extend(more);
    }
    let is_back = wait::for_replicas(client, targets, waiting).await? == Code::Done;
    left.iter()
        .for_each(|key| report(&format!("{key} was not taken back; apply its earlier version for that\n")));
    Ok(if is_back && left.is_empty() { Code::RolledBack } else { Code::FailedAndPaused })
}
