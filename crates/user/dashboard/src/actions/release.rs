//! The proposal to take back a release. Its effect comes from a dry run.

use client::{
    Client, Error,
    query::{self, StatusQuery},
    releases::{KEPT, ended_by_abort, service_to_undo},
    status::{ClusterStatus, decoded},
};
use model::{Name, Release, ServiceKey, ServiceSpec, ValueSetKey, listing::first_few};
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
    let plan = plan(client, &status, namespace, release).await.map_err(|error| explained(&error));
    // The command has the downgrades, so a confirmation covers only those that its page has shown.
    let command = plan.as_ref().ok().map(Plan::command);
    Ok(Proposal {
        title: format!("Undo release {} of {namespace}", release.number),
        page: urls::release(release),
        state: fingerprint((
            release.is_back_in(namespace),
            status.releases.last().map(|last| last.number),
            command,
        )),
        controls: None,
        plan,
    })
}

async fn plan(
    client: &mut Client,
    status: &ClusterStatus,
    namespace: &Name,
    release: &Release,
) -> Result<Plan, Error> {
    let number = release.number;
    if release.is_back_in(namespace) {
        return Err(Error::new(format!("release {number} was taken back already in {namespace}")));
    }
    let service = service_to_undo(status, namespace, Some(number))?;
    let mut effect = Effect::default();
    let downgraded = match add_dry_run(client, request(&service, number, &[], true), None, &mut effect).await
    {
        Err(refusal) if refusal.reason == Some(v1::Reason::NeedsDowngrade) => {
            add_dry_run(client, request(&service, number, &refusal.holders, true), None, &mut effect).await?;
            refusal.holders
        }
        result => result.map(|()| Vec::new())?,
    };
    let danger = |key| {
        format!(
            "The newer image of {key} may have changed its database. The older one may fail on it, or damage it."
        )
    };
    effect.warnings.extend(downgraded.iter().map(danger));
    let names = Vec::from_iter(downgraded.iter().map(|key| key.name.as_str()));
    let option = (!names.is_empty()).then(|| format!("--downgrade={}", names.join(",")));
    effect.sentences.push("Data and migrations are not undone.".to_owned());
    let others =
        release.parts_to_undo().into_iter().map(|part| &part.key.namespace).filter(|it| *it != namespace);
    effect
        .warnings
        .extend(others.map(|other| format!("The release stays in {other}, which needs its own undo.")));
    let words = ["rollout", "undo", &format!("--release={number}"), "-n", namespace.as_str()];
    Ok(Plan {
        effect,
        button: format!("{} release {number}", if option.is_some() { "Downgrade, and undo" } else { "Undo" }),
        arguments: words.map(str::to_owned).into_iter().chain(option).collect(),
        request: Request::Undo(request(&service, number, &downgraded, false)),
    })
}

/// Adds the rest of an atomic release to the effect of an abort.
pub(super) async fn add_to_abort(
    client: &mut Client,
    aborted: &ServiceKey,
    effect: &mut Effect,
) -> Result<(), Error> {
    let status = query::status(client, StatusQuery::named([aborted]).only_releases()).await?;
    let Some(release) = ended_by_abort(&status, aborted) else { return Ok(()) };
    let others = Vec::from_iter(release.changes().map(|part| &part.key).filter(|key| *key != aborted));
    if !others.is_empty() {
        let names = first_few(&others, 10);
        effect.warnings.push(format!("This takes back all of release {}, also {names}.", release.number));
    }
    for part in release.parts_to_undo() {
        let result =
            add_dry_run(client, request(&part.key, release.number, &[], true), Some(aborted), effect).await;
        // The leader also takes back the namespaces that this user may only read.
        if let Some(refusal) = result.err().filter(|it| !it.is_denied) {
            effect.warnings.push(format!("The release may get stuck: {}", explained(&refusal)));
        }
    }
    Ok(())
}

/// Describes each object that the dry run of an undo changes, except a service that is `described`.
async fn add_dry_run(
    client: &mut Client,
    dry_run: v1::UndoRequest,
    described: Option<&ServiceKey>,
    effect: &mut Effect,
) -> Result<(), Error> {
    let v1::UndoResponse { release, kept, .. } = client.undo(dry_run).await?.into_inner();
    for key in kept {
        effect.warnings.push(format!("{} {KEPT}.", decoded(ServiceKey::try_from(key))?));
    }
    let answer = release.unwrap_or_default();
    for result in answer.results {
        let (outcome, revision) = (result.outcome(), result.revision);
        let key = decoded(ServiceKey::try_from(result.service.unwrap_or_default()))?;
        if outcome == v1::apply_result::Outcome::Unspecified {
            effect.warnings.push(format!("{key} was new, and is deleted. Its volumes stay."));
        } else if Some(&key) != described {
            let spec = decoded(ServiceSpec::try_from(result.resolved.unwrap_or_default()))?;
            let image = &spec.template.main.image.reference;
            effect.sentences.push(format!("{key} returns to revision {revision} ({image})."));
        }
    }
    for result in answer.value_sets {
        let set = decoded(ValueSetKey::try_from(result.set.unwrap_or_default()))?;
        effect.sentences.push(format!("The {set} gets its earlier values."));
    }
    Ok(())
}

fn request(service: &ServiceKey, number: u64, downgraded: &[ServiceKey], dry_run: bool) -> v1::UndoRequest {
    let release = Some(v1::UndoRelease { number: Some(number), dry_run, ..Default::default() });
    let mut downgrades = model::Downgrades::default();
    downgraded.iter().for_each(|key| downgrades.add(key));
    let downgrades = Some((&downgrades).into());
    v1::UndoRequest { service: Some(service.into()), release, downgrades, ..Default::default() }
}
