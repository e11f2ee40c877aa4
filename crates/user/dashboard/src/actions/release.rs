//! The proposal to take back a release.

use client::{
    Client, Error,
    query::{self, StatusQuery},
    releases::service_to_undo,
};
use model::{Name, ReleaseChange};
use proto::v1;

use super::{
    proposal::{Effect, Input, Plan, Proposal, Request, fingerprint},
    service::explained,
};
use crate::{urls, visit::not_found};

pub(super) async fn propose(client: &mut Client, namespace: &Name, input: &Input) -> Result<Proposal, Error> {
    let status = query::status(client, StatusQuery::namespace(namespace).with_history()).await?;
    let release = input.release.as_ref().and_then(|number| status.release(number.parse().ok()?));
    let release = release.ok_or_else(|| not_found(Error::new(format!("{namespace} has no such release"))))?;
    let (number, mut effect) = (release.number, Effect::default());
    for part in release.changes().filter(|part| part.key.namespace == *namespace) {
        match part.change == ReleaseChange::Created {
            true => effect.warnings.push(format!("{} was new, and is deleted. Its volumes stay.", part.key)),
            false => effect.sentences.push(format!("{} returns to what it ran before.", part.key)),
        }
    }
    effect
        .sentences
        .push("Configs and secrets of the release return too. Secrets that were set later stay.".to_owned());
    let plan = service_to_undo(&status, namespace, Some(number)).map(|service| Plan {
        effect,
        arguments: ["rollout", "undo", &format!("--release={number}"), "-n", namespace.as_str()]
            .map(str::to_owned)
            .into(),
        button: format!("Undo release {number}"),
        request: Request::Undo(v1::UndoRequest {
            service: Some((&service).into()),
            to_revision: None,
            release: Some(v1::UndoRelease { number: Some(number), ..Default::default() }),
        }),
    });
    Ok(Proposal {
        title: format!("Undo release {number} of {namespace}"),
        page: urls::release(release),
        state: fingerprint((release.state.is_back(), status.releases.last().map(|last| last.number))),
        controls: None,
        plan: plan.map_err(|error| explained(&error)),
    })
}
