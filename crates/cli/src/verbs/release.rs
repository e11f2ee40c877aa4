//! Takes back whole releases: for `wharf rollout undo --release`, and after an apply that has failed.

use client::{Client, deploy::Plan, levels::require_level, status::decoded};
use model::{FeatureLevel, ServiceKey, ValueSetKey};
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
    let request =
        v1::UndoRequest { service: Some(service.into()), to_revision: None, release: Some(release) };
    let answer = client.undo(request).await?.into_inner().release.unwrap_or_default();
    for result in answer.value_sets {
        let set = decoded(ValueSetKey::try_from(result.set.unwrap_or_default()))?;
        say(format_args!("{set} has its earlier values again"));
    }
    let mut targets = Vec::new();
    for result in answer.results {
        let service = decoded(ServiceKey::try_from(result.service.clone().unwrap_or_default()))?;
        if result.outcome() == Outcome::Unspecified {
            say(format_args!("{service} was new, and is deleted; its volumes stay"));
            targets.push(WaitTarget::Gone { service });
        } else {
            say(format_args!("{service} returns to revision {}", result.revision));
            targets.push(WaitTarget::runs(service, result.generation, result.revision));
        }
    }
    wait::for_replicas(client, targets, waiting).await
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
pub async fn take_back(
    client: &mut Client,
    done: &Plan,
    code: Code,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    let mut result = code;
    for (number, service) in done.releases() {
        say(format_args!("taking back release {number}"));
        let release = v1::UndoRelease { number: Some(number), downgrade: false };
        let undone = undo(client, &service.key, release, waiting).await;
        // Exit code 3 would claim that everything is as before.
        if undone.map_err(|failure| failure.code(Code::FailedAndPaused))? != Code::Done {
            return Ok(Code::FailedAndPaused);
        }
        result = Code::RolledBack;
    }
    Ok(result)
}
