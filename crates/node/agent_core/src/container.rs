//! Starts and restarts of a replica's containers, and the consequences of their exits.

use model::{Assignment, Exit, ExitCause, Millis, Mount, Phase, Protocol, RestartWhen, Stop, Timestamp};

use crate::{
    action::{Action, ContainerExit, SIGTERM, StopSignal},
    event::{ActionError, Fault, ProbeKind, SignalEffect, Started},
    probes::Prober,
    record::ContainerStage,
    replica::{Effects, Ending, EndingReason, Live, Replica, Role},
    restart,
};

const SIGKILL: u8 = 9;

/// The pause before SIGKILL is sent again. The runtime may have been failing at the first attempt.
pub(super) const KILL_RETRY_INTERVAL: Millis = Millis(5_000);

/// The time for which a replica has to be ready before its failure is no longer that of a start.
const WORKED: Millis = Millis::from_secs(2);

/// The consequence of a container's exit for its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExitOutcome {
    Restart,
    /// The container has completed; the others continue.
    ContainerCompleted,
    ReplicaCompleted,
    ReplicaFailed,
}

fn exit_outcome(role: Role, when: RestartWhen, success: bool) -> ExitOutcome {
    let restarts = match when {
        RestartWhen::Always => !success || role != Role::Init,
        RestartWhen::OnFailure | RestartWhen::IfListening => !success,
        RestartWhen::Never | RestartWhen::Once => false,
    };
    match (role, success) {
        _ if restarts => ExitOutcome::Restart,
        (Role::Init | Role::Sidecar, true) => ExitOutcome::ContainerCompleted,
        (Role::Main, true) => ExitOutcome::ReplicaCompleted,
        (Role::Init | Role::Sidecar | Role::Main, false) => ExitOutcome::ReplicaFailed,
    }
}

impl Replica {
    /// Starts the containers that are due, and supervises the running ones.
    pub(super) fn run(&mut self, now: Timestamp, out: &mut Effects) {
        let can_start = self.sandbox_is_ready(now, out) && !self.is_held();
        if self.is_halted() {
            return;
        }
        self.follow_sleep(now, out);
        if self.is_asleep() {
            return;
        }
        for index in 0..self.record.containers.len() {
            match self.record.containers[index].stage {
                ContainerStage::Waiting if self.is_spent_script(index) => {
                    self.record.containers[index].stage = ContainerStage::Ended
                }
                ContainerStage::Waiting if can_start && self.may_start(index) => {
                    if self.live[index].starting.begin(now) {
                        self.start(index, out);
                    }
                }
                ContainerStage::BackingOff { until } if can_start && until <= now => {
                    self.start_again(index, out)
                }
                ContainerStage::Running { .. } => self.supervise(index, now, out),
                ContainerStage::Waiting
                | ContainerStage::BackingOff { .. }
                | ContainerStage::Starting
                | ContainerStage::Ended => {}
            }
        }
    }

    /// Whether all init containers before `index` have ended, and all sidecars before it have started up. A script
    /// waits for all other containers instead.
    fn may_start(&self, index: usize) -> bool {
        let end = if self.is_script(index) { self.record.containers.len() } else { index };
        (0..end).filter(|earlier| !self.is_script(*earlier)).all(|earlier| {
            match (self.role(earlier), self.record.containers[earlier].stage) {
                (Role::Init | Role::Sidecar | Role::Main, ContainerStage::Ended) => true,
                (Role::Sidecar | Role::Main, ContainerStage::Running { started_up, .. }) => started_up,
                (Role::Init, ContainerStage::Running { .. }) => false,
                (
                    _,
                    ContainerStage::Waiting | ContainerStage::Starting | ContainerStage::BackingOff { .. },
                ) => false,
            }
        })
    }

    /// Whether a container is a sidecar that runs once for a deploy.
    pub(super) fn is_script(&self, index: usize) -> bool {
        self.spec(index).restart == Some(RestartWhen::Once)
    }

    fn is_spent_script(&self, index: usize) -> bool {
        self.is_script(index)
            && (self.record.assignment.skips_scripts || self.record.containers[index].last_exit.is_some())
    }

    fn start_again(&mut self, index: usize, out: &mut Effects) {
        self.record.containers[index].restarts += 1;
        self.start(index, out);
    }

    fn start(&mut self, index: usize, out: &mut Effects) {
        let Some(address) = self.address() else { return };
        let container = &mut self.record.containers[index];
        container.attempt += 1;
        container.stage = ContainerStage::Starting;
        self.is_frozen = Some(false);
        let starting = std::mem::take(&mut self.live[index].starting);
        self.live[index] = Live { starting, ..Live::default() };
        let (id, assignment) = (self.container_id(index), self.record.assignment.clone());
        out.actions.push(Action::StartContainer { id, assignment, address });
    }

    pub(super) fn started(
        &mut self,
        now: Timestamp,
        index: usize,
        result: Result<Started, ActionError>,
        out: &mut Effects,
    ) {
        if self.record.containers[index].stage != ContainerStage::Starting {
            return;
        }
        match result {
            Ok(Started { pid, at }) => {
                self.record.timeline.started.get_or_insert(now);
                self.begin_running(index, pid, at.unwrap_or(now));
                self.run_post_start(index, out);
            }
            Err(ActionError { reason, fault: Fault::Node }) => {
                // The attempt number is not reused, because the start may have left files behind.
                out.actions
                    .push(Action::Discard { id: self.container_id(index), keeps_files: self.keeps_files() });
                self.record.containers[index].stage = ContainerStage::Waiting;
                self.live[index].starting.failed(now, reason);
            }
            Err(ActionError { reason, fault: Fault::Replica }) => {
                let cause = ExitCause::NotStarted { reason };
                self.exited(now, index, Exit { cause, at: now, ran_for: Millis::ZERO }, out);
            }
        }
    }

    pub(super) fn begin_running(&mut self, index: usize, pid: u32, since: Timestamp) {
        let started_up = self.probe_spec(index, ProbeKind::Startup).is_none();
        let ready = started_up && self.probe_spec(index, ProbeKind::Readiness).is_none();
        self.record.containers[index].stage = ContainerStage::Running { pid, since, started_up, ready };
        let startup = (!started_up).then(|| self.first_prober(index, ProbeKind::Startup, since));
        let ipv6 = self.live[index].ipv6.take();
        self.live[index] = Live { startup, healthy_since: ready.then_some(since), ipv6, ..Live::default() };
        if started_up {
            self.begin_steady_probes(index, since);
        }
    }

    /// Sends the stop signal to a running container. SIGKILL follows after the grace period of the template.
    pub(super) fn end(&mut self, index: usize, now: Timestamp, reason: EndingReason, out: &mut Effects) {
        let spec = self.spec(index);
        let signal = match spec.stop_signal {
            // The signal of the manifest or the image is meant for a program that does not run.
            _ if self.is_idle(index) => StopSignal::Number(SIGTERM),
            Some(number) => StopSignal::Number(number),
            None => StopSignal::OfImage(spec.image.clone()),
        };
        let grace = self.stop_grace();
        // An earlier agent may have begun the stop.
        let usual_end = self.record.ending_since.unwrap_or(now) + self.usual_stop_grace();
        let preparation = self.preparation_left(index, now).min(usual_end.since(now));
        out.actions.push(Action::Signal { id: self.container_id(index), signal, grace, preparation });
        self.live[index].ending = Some(Ending { preparation, ..Ending::new(now + grace, reason) });
    }

    /// Returns how long the entrypoint of a container may still be preparing: a young replica does not listen yet,
    /// although it is a server or has new data. A signal could leave a database half initialized, or half migrated.
    fn preparation_left(&self, index: usize, now: Timestamp) -> Millis {
        let ContainerStage::Running { since, .. } = self.record.containers[index].stage else {
            return Millis::ZERO;
        };
        let Assignment { template, initializes, volumes, .. } = &self.record.assignment;
        let is_server = self.is_server || template.ports.iter().any(|port| port.protocol == Protocol::Tcp);
        let has_new_data =
            *initializes && (!volumes.is_empty() || template.mounts().any(Mount::keeps_writes));
        // In a shared network, an open port may be that of another program.
        let listens =
            self.live[index].ports.is_any_open && template.sidecars.is_empty() && !template.host_network;
        let is_preparing = (is_server || has_new_data) && !listens && !self.is_attempt();
        if is_preparing { (since + restart::STARTING).since(now) } else { Millis::ZERO }
    }

    /// The grace period of a program begins when it gets its signal, so a withheld one postpones SIGKILL.
    pub(super) fn signal_observed(&mut self, index: usize, effect: SignalEffect) {
        let Some(ending) = self.live[index].ending.as_mut().filter(|ending| !ending.killed) else { return };
        ending.is_ignored = effect == SignalEffect::Ignored;
        if effect == SignalEffect::Withheld {
            let preparation = std::mem::take(&mut ending.preparation);
            ending.kill_at = ending.kill_at + preparation;
            self.record.added_grace = self.record.added_grace.max(preparation);
        }
    }

    pub(super) fn kill_if_due(&mut self, index: usize, now: Timestamp, out: &mut Effects) {
        let id = self.container_id(index);
        let Some(ending) = &mut self.live[index].ending else { return };
        if ending.kill_at <= now {
            ending.kill_at = now + KILL_RETRY_INTERVAL;
            ending.killed = true;
            out.actions.push(Action::Kill { id });
        }
    }

    /// Handles the exit of a container, or a start that failed because of the replica.
    pub(super) fn exited(&mut self, now: Timestamp, index: usize, exit: Exit, out: &mut Effects) {
        match self.record.containers[index].stage {
            ContainerStage::Starting | ContainerStage::Running { .. } => {}
            // The exit was reported twice.
            ContainerStage::Waiting | ContainerStage::BackingOff { .. } | ContainerStage::Ended => return,
        }
        let exit = self.explain(index, exit);
        self.repeat_unfinished_post_start(index, &exit.cause);
        self.stop_if_signalled(now, index);
        let killed = std::mem::take(&mut self.live[index]).ending.filter(|ending| ending.killed);
        let has_command_exit = self.is_idle(index) && self.record.containers[index].last_exit.is_some();
        let was_killed = self.record.containers[index]
            .last_exit
            .as_ref()
            .is_some_and(|last| last.cause == ExitCause::Signal(SIGKILL));
        if !has_command_exit {
            self.record.containers[index].last_exit = Some(exit.clone());
        }
        let keeps_files = self.keeps_files() && !matches!(exit.cause, ExitCause::StorageExceeded { .. });
        out.actions.push(Action::Discard { id: self.container_id(index), keeps_files });
        if self.record.phase != Phase::Running || self.is_asleep() {
            let stage = std::mem::replace(&mut self.record.containers[index].stage, ContainerStage::Ended);
            if let (ContainerStage::Running { .. }, Some(since)) = (stage, self.record.ending_since) {
                let signalled_at = if killed.is_some() { since + self.record.added_grace } else { since };
                let (took, is_unattended) = (exit.at.since(signalled_at), self.is_asleep());
                let stop = Stop {
                    took,
                    killed: killed.is_some(),
                    ignored_signal: killed.as_ref().is_some_and(|it| it.is_ignored),
                    is_unattended,
                };
                // A sleep is no event, unless its program has not ended in time, now or the last time.
                let is_late = (stop.killed || was_killed) && self.stop_grace() > Millis::ZERO;
                if is_late || !self.is_asleep() {
                    out.exits.push(self.exit_report(index, exit, Some(stop)));
                }
            }
            if self.is_asleep() {
                self.put_to_sleep(index, killed.is_some());
            }
            return;
        }
        // A reboot of the host ends the program without a result.
        if exit.cause != ExitCause::Unknown {
            self.record.containers[index].first_exit_code.get_or_insert(exit.cause.code());
        }
        let role = self.role(index);
        let outcome = match self.is_attempt() {
            true => self.attempt_outcome(index, exit.cause.is_success()),
            false if self.is_script(index) => ExitOutcome::ContainerCompleted,
            false => {
                exit_outcome(role, self.restart_policy(index, &exit.cause, now), exit.cause.is_success())
            }
        };
        if (role, outcome) != (Role::Init, ExitOutcome::ContainerCompleted) {
            out.exits.push(self.exit_report(index, exit.clone(), None));
        }
        self.apply_outcome(now, index, outcome, &exit);
    }

    /// Whether the next attempt of a container gets the files of the present one.
    pub(super) fn keeps_files(&self) -> bool {
        self.record.assignment.keeps_files || self.stops_in_place() || self.is_asleep()
    }

    fn restart_policy(&self, index: usize, cause: &ExitCause, now: Timestamp) -> RestartWhen {
        let has_worked = self.record.longest_ready(now).is_some_and(|longest| longest >= WORKED);
        let (own, policy) = (self.spec(index).restart, self.record.assignment.template.restart);
        let is_spent =
            own.is_none() && policy.limit.is_some_and(|limit| self.record.containers[index].streak >= limit);
        let is_script = !self.record.containers.iter().any(|container| container.has_listened);
        // A reboot of the host is no failure of the program.
        let has_exited = *cause != ExitCause::Unknown;
        match own.unwrap_or(policy.when) {
            _ if is_spent && has_exited => RestartWhen::Once,
            RestartWhen::IfListening if is_script && has_exited => RestartWhen::Once,
            // The control plane would replace the failed replica, and lose its files.
            RestartWhen::Never if self.record.assignment.keeps_files && has_worked => RestartWhen::OnFailure,
            when => when,
        }
    }

    fn apply_outcome(&mut self, now: Timestamp, index: usize, outcome: ExitOutcome, exit: &Exit) {
        if outcome == ExitOutcome::Restart {
            // The container may have exited while no agent was running.
            self.record.end_readiness(exit.at.min(now));
        }
        let streak = self.record.containers[index].streak.saturating_add(1);
        let pause = restart::pause(&self.record, streak, now);
        let is_attempt = self.is_attempt();
        let container = &mut self.record.containers[index];
        container.stage = ContainerStage::Ended;
        match outcome {
            ExitOutcome::Restart => {
                container.streak = streak;
                // The backoff starts at the time of the exit, which may have happened while no agent was running. A
                // time in the future, after the clock was set back, does not extend it.
                container.stage = ContainerStage::BackingOff { until: exit.at.min(now) + pause };
            }
            ExitOutcome::ContainerCompleted => {}
            ExitOutcome::ReplicaCompleted => self.record.phase = Phase::Completed,
            ExitOutcome::ReplicaFailed if is_attempt => self.fail(self.attempt_failure(index, &exit.cause)),
            ExitOutcome::ReplicaFailed => {
                let name = &self.spec(index).name;
                let restart = self.record.assignment.template.restart;
                let how = "only a deploy or `wharf restart` starts it again";
                let policy = match restart.limit {
                    _ if self.starts_once() => format!("once; {how}"),
                    Some(limit) => format!("a limit of {limit}; {how}"),
                    None if restart.gives_up() => format!("none for a program without a port; {how}"),
                    None => "never".to_owned(),
                };
                self.fail(format!("container {name}: {} (restart policy: {policy})", exit.cause));
            }
        }
    }

    /// Replaces the exit status by the reason for which the container was told to end, if there is one.
    fn explain(&self, index: usize, exit: Exit) -> Exit {
        let was_told = matches!(exit.cause, ExitCause::Code(_) | ExitCause::Signal(_) | ExitCause::Unknown);
        let cause = match self.live[index].ending.as_ref().filter(|_| was_told).map(|ending| &ending.reason) {
            Some(EndingReason::Probe { kind, detail }) => {
                ExitCause::ProbeFailed { probe: kind.as_str().to_owned(), detail: detail.clone() }
            }
            Some(EndingReason::Storage { limit, written }) => {
                ExitCause::StorageExceeded { limit: *limit, written: *written }
            }
            Some(EndingReason::Stop) | None => exit.cause,
        };
        Exit { cause, ..exit }
    }

    fn exit_report(&self, index: usize, exit: Exit, stop: Option<Stop>) -> ContainerExit {
        let assignment = &self.record.assignment;
        ContainerExit {
            replica: assignment.replica,
            service: assignment.service.clone(),
            slot: assignment.slot,
            container: self.spec(index).name.clone(),
            exit,
            restarts: self.record.containers[index].restarts,
            stop,
        }
    }

    pub(super) fn container_wake(&self, index: usize) -> Option<Timestamp> {
        let live = &self.live[index];
        let runs = self.record.phase == Phase::Running && !self.is_asleep();
        match (self.record.containers[index].stage, &live.ending) {
            _ if self.record.phase == Phase::Running && self.is_halted() => None,
            (ContainerStage::Starting | ContainerStage::Ended, _) => None,
            (ContainerStage::Waiting | ContainerStage::BackingOff { .. }, _) if self.is_held() => None,
            (ContainerStage::Waiting, _) => {
                live.starting.wake().filter(|_| runs && self.address().is_some() && self.may_start(index))
            }
            // Without a sandbox, the replica waits for the sandbox first.
            (ContainerStage::BackingOff { until }, _) => self.address().filter(|_| runs).map(|_| until),
            (ContainerStage::Running { .. }, Some(ending)) => Some(ending.kill_at),
            // A container with a pending end waits for the drain of its replica.
            (ContainerStage::Running { .. }, None) if !runs || live.pending_end.is_some() => None,
            (ContainerStage::Running { .. }, None) => {
                let probers = [&live.startup, &live.readiness, &live.liveness, &live.primary];
                let probes = probers.into_iter().flatten().filter_map(Prober::wake);
                probes.chain(self.streak_ends_at(index)).min()
            }
        }
    }
}
