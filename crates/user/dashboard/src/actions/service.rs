//! Proposals for the actions on services and jobs.

use std::time::Duration;

use client::{
    Client, Error,
    amend::{self, Expected},
    display, query,
    status::ServiceView,
    text::count,
};
use maud::{Html, html};
use model::{Declaration, RevisionNumber, RolloutPhase, RunCause, RunNumber, Service, ServiceKey};
use proto::v1::{self, Reason};

use super::{
    effects,
    proposal::{Effect, Input, Plan, Proposal, Request, fingerprint, number},
    verb::{ServiceVerb, is_undo_target, way_back},
};
use crate::{
    pages::service::{missing, url_of},
    widgets::text,
};

/// The most replicas of a service, as in manifests.
const MAX_REPLICAS: u32 = model::ServiceSpec::MAX_REPLICAS;
/// A dry run asks the nodes about published ports. The page does without it if one of them is silent.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn propose(
    client: &mut Client,
    verb: ServiceVerb,
    key: &ServiceKey,
    input: &Input,
) -> Result<Proposal, Error> {
    let found = query::status(client, query::StatusQuery::named([key])).await?.services.pop();
    let found = found.ok_or_else(|| missing(key))?;
    let service = &found.service;
    let obstacle = verb.obstacle(&found);
    let mut plan = obstacle.map_or_else(|| plan(verb, &found, input), |reason| Err(reason.to_owned()));
    if let (ServiceVerb::Abort, Ok(plan)) = (verb, &mut plan) {
        super::release::add_to_abort(client, key, &mut plan.effect).await?;
    }
    Ok(Proposal {
        title: format!("{} {}{} {key}", verb.label(), verb.object(), service.spec.mode.noun()),
        page: url_of(service),
        state: state(service),
        controls: controls(verb, &found, input).filter(|_| obstacle.is_none()),
        plan,
    })
}

/// Adds the warnings of a dry run, if the action has one. It is too slow to stand between a check and a request.
pub(super) async fn try_out(client: &mut Client, proposal: &mut Proposal) {
    if let Ok(Plan { request: Request::Scale(service, replicas), effect, .. }) = &mut proposal.plan {
        let dry_run = tokio::time::timeout(DRY_RUN_TIMEOUT, try_scaling(client, service, *replicas));
        effect.warnings.extend(dry_run.await.unwrap_or_default());
    }
}

/// Covers everything that users change, and rollbacks. The progress of replicas is not part of it.
fn state(service: &Service) -> String {
    let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
    let stage = service.stage().map(|(_, progress)| progress.position.index());
    let requested = service.runs.iter().rfind(|run| matches!(run.cause, RunCause::Request { .. }));
    let identity = (service.created_at, service.generation, service.revision);
    fingerprint((identity, is_paused, stage, requested.map(|run| run.number)))
}

fn plan(verb: ServiceVerb, found: &ServiceView, input: &Input) -> Result<Plan, String> {
    let key = &found.service.key;
    let service = Some(v1::ServiceKey::from(key));
    // The namespace is always named, because the user's context can have another default.
    let plan = |words: &str, options: &str, button: String, effect: Effect, request: Request| {
        let line = format!("{words} {} {options} -n {}", key.name, key.namespace);
        Plan { arguments: line.split_whitespace().map(str::to_owned).collect(), button, effect, request }
    };
    let label = verb.label().to_owned();
    let downgrades = input.downgrade.as_ref().map(|_| v1::Downgrades::from(&model::Downgrades::of(key)));
    let downgrade = if downgrades.is_some() { "--downgrade" } else { "" };
    Ok(match verb {
        ServiceVerb::Scale => {
            let replicas = number(&replicas(found, input), "the replicas", 0..=MAX_REPLICAS)?;
            let button = format!("Scale to {}", count(replicas, "replica"));
            let request = Request::Scale(found.service.clone(), replicas);
            plan("scale", &replicas.to_string(), button, effects::scale(found, replicas)?, request)
        }
        ServiceVerb::Restart => {
            let request = Request::Restart(v1::RestartRequest { service });
            plan("rollout restart", "", label, effects::restart(found), request)
        }
        ServiceVerb::Undo => {
            let to = undo_target(found, input).and_then(|number| found.revision(number));
            let to = to.filter(|to| is_undo_target(found, to.number)).ok_or("Choose another revision.")?;
            let request = Request::Undo(v1::UndoRequest {
                service,
                to_revision: Some(to.number.0),
                downgrades,
                ..Default::default()
            });
            let verb = if to.number == found.service.revision { "Keep" } else { "Go to" };
            let button = format!("{verb} revision {}", to.number);
            plan(
                "rollout undo",
                &format!("--to {} {downgrade}", to.number),
                button,
                effects::undo(found, to),
                request,
            )
        }
        ServiceVerb::Pause => plan(
            "rollout pause",
            "",
            label,
            effects::pause(found),
            Request::Pause(v1::PauseRequest { service }),
        ),
        ServiceVerb::Resume => {
            let same = amend::manifest_of(&found.service).map_err(|error| explained(&error))?;
            let request = Request::Apply(Declaration::Service(same), Expected::from(&found.service));
            plan("rollout resume", "", label, effects::resume(found), request)
        }
        ServiceVerb::Promote if input.full.is_some() => {
            let request = Request::Promote(v1::PromoteRequest { service, full: true });
            plan("rollout promote", "--full", "Promote fully".to_owned(), effects::finish(found), request)
        }
        ServiceVerb::Promote => {
            let request = Request::Promote(v1::PromoteRequest { service, full: false });
            plan("rollout promote", "", label, effects::promote(found)?, request)
        }
        ServiceVerb::Abort => {
            let request = Request::Abort(v1::AbortRequest { service, downgrades });
            plan("rollout abort", downgrade, "Abort the rollout".to_owned(), effects::abort(found), request)
        }
        ServiceVerb::Run => {
            plan("job run", "", "Start a run".to_owned(), effects::run(found), Request::StartRun(key.into()))
        }
        ServiceVerb::Cancel => {
            let number = input.run.as_ref().and_then(|text| text.parse().ok()).map(RunNumber);
            let run = found.service.runs.active().find(|run| Some(run.number) == number);
            let run = run.ok_or("This run is not active.")?;
            let request = Request::CancelRun(v1::CancelRunRequest { service, run: Some(run.number.0) });
            let button = format!("Cancel run {}", run.number);
            plan("job cancel", &format!("--run {}", run.number), button, effects::cancel(run), request)
        }
    })
}

fn replicas(found: &ServiceView, input: &Input) -> String {
    input.replicas.clone().unwrap_or_else(|| found.wanted.to_string())
}

fn undo_target(found: &ServiceView, input: &Input) -> Option<RevisionNumber> {
    input.to.as_ref().map_or_else(|| way_back(found), |text| text.parse().ok().map(RevisionNumber))
}

fn controls(verb: ServiceVerb, found: &ServiceView, input: &Input) -> Option<Html> {
    let downgrade = found.service.spec.template.mounts().any(model::Mount::keeps_writes).then(|| {
        html! {
            label.check {
                input name="downgrade" type="checkbox" checked[input.downgrade.is_some()];
                "Start the older image even if the newer one has changed a database (--downgrade)"
            }
        }
    });
    match verb {
        ServiceVerb::Abort => downgrade,
        ServiceVerb::Scale => Some(html! {
            label {
                "Replicas" input name="replicas" type="number" min="0" max=(MAX_REPLICAS) required
                    value=(replicas(found, input));
            }
        }),
        ServiceVerb::Undo => Some(html! {
            label {
                "Revision"
                select name="to" required {
                    option value="" { "Choose…" }
                    @for revision in found.revisions.iter().rev().filter(|one| is_undo_target(found, one.number)) {
                        option value=(revision.number) selected[undo_target(found, input) == Some(revision.number)] {
                            (revision.number) " · " (text(&revision.template.main.image.reference))
                            " · " (display::revision_status(revision, &found.service).0)
                        }
                    }
                }
            }
            @if let Some(downgrade) = downgrade { (downgrade) }
        }),
        ServiceVerb::Promote => Some(html! {
            label.check {
                input name="full" type="checkbox" checked[input.full.is_some()]; "Skip all remaining steps"
            }
        }),
        ServiceVerb::Restart
        | ServiceVerb::Pause
        | ServiceVerb::Resume
        | ServiceVerb::Run
        | ServiceVerb::Cancel => None,
    }
}

/// Returns warnings from a dry run with more replicas: those that find no node, and limits of the namespace.
async fn try_scaling(client: &mut Client, service: &Service, replicas: u32) -> Vec<String> {
    let grows = replicas > service.spec.replicas && service.scaled.is_none();
    let Some(mut scaled) = amend::manifest_of(service).ok().filter(|_| grows) else {
        return Vec::new();
    };
    scaled.spec.replicas = replicas;
    let options = v1::ApplyRequest { dry_run: true, brief: true, ..Default::default() };
    match amend::apply(client, &mut [Declaration::Service(scaled)], &options, Some(&mut service.into())).await
    {
        Ok(answer) => {
            let unfit = answer.results.iter().flat_map(|result| amend::unfit(result).unwrap_or_default());
            unfit
                .map(|unfit| format!("{} will not fit: {}", count(unfit.count, "replica"), unfit.reason))
                .collect()
        }
        Err(error) if error.reason == Some(Reason::LimitExceeded) => vec![explained(&error)],
        // An apply has further checks, which do not concern scaling.
        Err(_) => Vec::new(),
    }
}

/// Returns an error with its causes and its advice, on one line.
pub(super) fn explained(error: &Error) -> String {
    let causes = error.causes.iter().fold(error.message.clone(), |line, cause| format!("{line}: {cause}"));
    error.help.iter().fold(causes, |line, help| format!("{line}; {help}"))
}
