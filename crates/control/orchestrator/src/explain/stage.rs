//! Describes a stage to users: the shares of the traffic, the error rates, and what happens next.

use model::{RolloutPhase, Stage, StageProgress, Strategy, WaitingOn};
use store::Comparison;

use crate::{
    explain::waiting,
    facts::Outlook,
    judge::pause,
    steps::{
        Draft,
        stages::{Tracks, future_baseline, new_slots},
    },
};

pub(crate) fn outlook(draft: &Draft<'_>, tracks: &Tracks<'_>) -> Outlook {
    let Tracks { stage, progress, old, new } = tracks;
    let state = describe(draft, *stage, *progress, new.available_at_target());
    let pause_end = progress.since.and_then(|since| pause::end(draft, *stage, since));
    let own = Outlook {
        waiting_on: vec![WaitingOn::Stage { state }],
        wake_at: pause_end.filter(|end| *end > draft.now),
    };
    own.and(waiting::outlook(new)).and(old.as_ref().map(waiting::outlook).unwrap_or_default())
}

/// `available` is the number of slots with an available replica of the target.
fn describe(draft: &Draft<'_>, stage: Stage, progress: StageProgress, available: u32) -> String {
    let (key, new, old) = (&draft.service.key, draft.target, progress.baseline);
    let name = match &draft.service.spec.update.strategy {
        Strategy::Canary(steps) => format!("step {} of {}", progress.position.number(), steps.len()),
        Strategy::BlueGreen(_) | Strategy::Rolling => "blue-green".to_owned(),
    };
    if draft.limits.wanted == 0 {
        return format!("{name}: the service has no replicas; scaling it up continues the rollout");
    }
    if let Some(stable) = future_baseline(draft).filter(|_| old == new) {
        return format!(
            "{name}: revision {stable} first replaces the replicas of an unfinished rollout; `wharf rollout promote {key} \
             --full` rolls out revision {new} without steps"
        );
    }
    let rates = both(draft).map(|rates| format!(" ({rates})")).unwrap_or_default();
    let now = format!("{name}: revision {new} has {}{rates}", share(draft, progress.traffic));
    let abort = format!("`wharf rollout abort {key}` goes back to revision {old}");
    if draft.rollout.phase != RolloutPhase::Progressing {
        return format!("{now}; {abort}");
    }
    if progress.since.is_none() {
        let (slots, all) = (new_slots(draft, stage), draft.limits.wanted);
        return format!(
            "{now}; waiting for its replicas ({available} of {slots} available), which run beside the {all} of revision {old}"
        );
    }
    let next = match draft.service.spec.update.strategy.stage(progress.position.next()) {
        Some(next) => format!("it gets {}%", next.traffic),
        None if progress.traffic == 100 => format!("revision {old} stops"),
        None => "it replaces all replicas".to_owned(),
    };
    let promote = format!("`wharf rollout promote {key}`");
    match stage.pause {
        None => format!("{now}; {next} after {promote}; {abort}"),
        Some(_) if pause::is_held_by_errors(draft) => format!(
            "{now}; these errors cannot be compared, so {next} only when they end or after {promote}; {abort}"
        ),
        Some(pause)
            if progress.since.and_then(|since| pause::untested_until(draft, stage, since)).is_some() =>
        {
            format!(
                "{now}, but is untested; {next} after its first request and a pause of {pause}, or after {promote}; {abort}"
            )
        }
        Some(pause) => format!("{now}; {next} after a pause of {pause}; {abort}"),
    }
}

fn share(draft: &Draft<'_>, percent: u8) -> String {
    let preview = match &draft.service.spec.update.strategy {
        Strategy::BlueGreen(both) => both.preview.as_ref(),
        Strategy::Canary(_) | Strategy::Rolling => None,
    };
    match (percent, preview) {
        (0, Some(host)) => format!("only the traffic of {host}"),
        (0, None) => "no traffic".to_owned(),
        (percent, _) => format!("{percent}% of the traffic"),
    }
}

/// Returns the rates of both revisions. It omits the counts, so that the text rarely changes.
fn both(draft: &Draft<'_>) -> Option<String> {
    let Comparison { old_revision, old, new, .. } = draft.observations.responses().compare(draft.service)?;
    Some(format!("5xx responses: {new}; revision {old_revision}: {old}"))
}
