//! Reports a new replica that runs but keeps failing its health check or lacks memory, long before its deadline ends
//! the rollout.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use client::{
    Client,
    display::container_name,
    status::{ReplicaView, ServiceView},
    wait::{
        hints,
        last_log_lines::{self, LogSource},
    },
};
use model::{ContainerObserved, ContainerState, Desired, Millis, ReplicaId, RevisionNumber, ServiceKey};

use super::exits::with_log_lines;
use crate::output::progress::Progress;

/// The longest time before the report. Until then, the program may only be starting.
const MAX_PATIENCE: Millis = Millis::from_secs(30);

/// Reports one replica of each service, once.
#[derive(Default)]
pub struct CheckReporter {
    failing: BTreeMap<ServiceKey, Failing>,
    told: BTreeSet<ServiceKey>,
}

struct Failing {
    replica: ReplicaId,
    revision: RevisionNumber,
    name: String,
    due: Instant,
    /// The output of the check, and the limits that the container has reached.
    lines: Vec<String>,
    /// The time that the replica has after its start, if it is part of an update.
    deadline: Option<Millis>,
    has_migration: bool,
}

impl CheckReporter {
    /// Notes the failing check of a service. It is remembered if a rollback stops the replica.
    pub fn observe(&mut self, found: &ServiceView) {
        let (key, rollout) = (&found.service.key, &found.service.rollout);
        let earlier = self.failing.get(key).map(|failing| (failing.replica, failing.due));
        let is_earlier = |view: &ReplicaView| earlier.is_some_and(|(id, _)| id == view.replica.id);
        // Exits have their own report.
        let has_exited = |view: &ReplicaView| {
            let mut containers = view.observed.iter().flat_map(|seen| &seen.containers);
            containers.any(|it| matches!(it.state, ContainerState::BackingOff { .. }))
        };
        if found.replicas.iter().any(|view| is_earlier(view) && (view.is_ready() || has_exited(view))) {
            self.failing.remove(key);
        }
        let new = found
            .replicas
            .iter()
            .filter(|it| it.replica.revision == rollout.to && it.replica.desired == Desired::Running);
        let failing =
            new.filter(|view| !has_exited(view)).filter_map(|view| Some((view, failing_container(view)?)));
        let Some((view, container)) = failing.max_by_key(|(view, _)| is_earlier(view)) else { return };
        let spec = &found.service.spec;
        let declared = spec.template.containers().find(|it| it.name == container.name);
        let patience = declared
            .and_then(|it| spec.unhealthy_after(it, container))
            .map_or(MAX_PATIENCE, |it| it.min(MAX_PATIENCE));
        let patience = if container.limits.memory > 0 { Millis::ZERO } else { patience };
        let due = earlier
            .filter(|_| is_earlier(view) && patience > Millis::ZERO)
            .map_or(Instant::now() + Duration::from_millis(patience.0), |(_, due)| due);
        let output = last_log_lines::of_check(container).into_iter().map(|line| format!("check | {line}"));
        let failing = Failing {
            replica: view.replica.id,
            revision: rollout.to,
            name: container_name(key, Some(view.replica.slot.get()), container.name.as_str()),
            due,
            lines: output.chain(container.limits.descriptions()).collect(),
            has_migration: !spec.template.pre_deploy.is_empty(),
            deadline: rollout.from.filter(|from| *from != rollout.to).map(|_| spec.update.healthy_deadline),
        };
        self.failing.insert(key.clone(), failing);
    }

    /// Reports the checks that have failed for long enough, with the last log lines of their revisions.
    pub async fn report_due(&mut self, client: &mut Client, progress: &mut Progress) {
        for (key, failing) in self.failing.iter().filter(|(_, failing)| failing.due <= Instant::now()) {
            if !self.told.insert(key.clone()) {
                continue;
            }
            let (name, revision) = (&failing.name, LogSource::Revision(failing.revision));
            let lines = last_log_lines::read(client, key, revision).await;
            let evidence = [lines.as_deref().unwrap_or_default(), &failing.lines].concat();
            let hint = hints::migration(&evidence).filter(|_| !failing.has_migration);
            progress.note(&with_log_lines(
                &format!("{name} runs, but is not healthy"),
                lines,
                &mut Vec::new(),
            ));
            failing.lines.iter().for_each(|line| progress.note(&format!("    {line}")));
            if let Some(deadline) = failing.deadline {
                let hint = hint.map(|hint| format!(". {hint}")).unwrap_or_default();
                progress.note(&format!(
                    "  help: the deploy waits until {deadline} after the start of {name}{hint}"
                ));
            }
        }
    }

    /// Reports the output of the checks that have still failed when the wait ended.
    pub fn report_rest(self, progress: &mut Progress) {
        for (_, failing) in
            self.failing.iter().filter(|(key, it)| !self.told.contains(key) && !it.lines.is_empty())
        {
            progress.note(&format!(
                "  {} was not healthy:\n    {}",
                failing.name,
                failing.lines.join("\n    ")
            ));
        }
    }
}

fn failing_container(view: &ReplicaView) -> Option<&ContainerObserved> {
    let is_failing =
        |it: &&ContainerObserved| it.failed_check.is_some() || it.limits.memory > 0 && !view.is_ready();
    view.observed.as_ref()?.containers.iter().find(is_failing)
}
