//! The observed state of a replica, as reported to the control plane.

use model::{
    Assignment, ContainerObserved, ContainerState, Desired, FailedCheck, Fallback, Observed, Phase,
    ReplicaMessage, ServiceKey, Slot,
};

use crate::{
    event::{ActionError, Fault},
    probes::Prober,
    record::ContainerStage,
    replica::{HookState, Replica, Role, Sandbox},
};

/// The observed state of a replica, with its service and slot.
#[derive(Clone, Debug)]
pub struct Overview {
    pub service: ServiceKey,
    pub slot: Slot,
    pub observed: Observed,
}

/// The hint for a program that keeps ending with success.
const RUNS_ONCE: &str =
    ". If it is meant to run once, make it a job; in a Compose file, set `restart: \"no\"`";

impl Replica {
    /// Returns the observed state if it changed since the last call.
    pub(super) fn take_unreported(&mut self) -> Option<Observed> {
        let observed = self.observed();
        if self.reported.as_ref() == Some(&observed) {
            return None;
        }
        self.reported = Some(observed.clone());
        Some(observed)
    }

    pub(super) fn overview(&self) -> Overview {
        let Assignment { service, slot, .. } = &self.record.assignment;
        Overview { service: service.clone(), slot: *slot, observed: self.observed() }
    }

    pub(super) fn observed(&self) -> Observed {
        let record = &self.record;
        let containers = (0..record.containers.len()).map(|index| self.container_observed(index));
        // The main container is the last one. The clients of a waking replica wait, so its ports are not closed.
        let main = self.live.last().filter(|_| record.sleep == model::Sleep::Awake);
        let has_loaded = self.listens() || record.ready_since.is_some();
        let unsaved = self.unchanged_until_stop.iter().filter(|_| !has_loaded);
        Observed {
            replica: record.assignment.replica,
            phase: record.phase,
            // A reported replica may receive requests immediately, so it must already be in the load balancer.
            ready_since: record.ready_since.filter(|_| self.is_reachable()),
            longest_ready: record.longest_ready,
            is_primary: record.is_primary,
            timeline: record.timeline,
            address: record.address,
            ipv6: self.ipv6(),
            containers: containers.collect(),
            message: self.message(),
            instruction: record.carried_out,
            hooks: self.observed_hooks(),
            closed_ports: main.map(|main| main.ports.closed.clone()).unwrap_or_default(),
            listens: self.has_port(),
            sleep: record.sleep,
            unchanged_volumes: self.unchanged_volumes.iter().chain(unsaved).cloned().collect(),
        }
    }

    /// See [`Observed::fallback`].
    pub(super) fn fallback(&self) -> Option<Fallback> {
        let fails_check = (0..self.live.len()).any(|index| self.failed_check(index).is_some());
        fails_check.then(|| self.observed().fallback())?
    }

    pub(super) fn listens(&self) -> bool {
        self.live.last().is_some_and(|main| main.ports.is_any_open)
    }

    fn container_observed(&self, index: usize) -> ContainerObserved {
        let container = &self.record.containers[index];
        // Containers that are being stopped, init containers and those of attempts do not count as ready.
        let serves =
            self.record.phase == Phase::Running && self.role(index) != Role::Init && !self.is_attempt();
        ContainerObserved {
            name: self.spec(index).name.clone(),
            state: match container.stage {
                ContainerStage::Waiting | ContainerStage::Starting => ContainerState::Waiting,
                ContainerStage::Running { pid, since, ready, .. } => {
                    ContainerState::Running { pid, since, ready: ready && serves }
                }
                ContainerStage::BackingOff { until } => ContainerState::BackingOff { until },
                ContainerStage::Ended => ContainerState::Ended,
            },
            restarts: container.restarts,
            last_exit: container.last_exit.clone(),
            first_exit_code: container.first_exit_code,
            image_probe: self.image_probe(index),
            limits: self.live[index].limits,
            written: self.live[index].written,
            failed_check: self.failed_check(index),
        }
    }

    fn failed_check(&self, index: usize) -> Option<FailedCheck> {
        let live = &self.live[index];
        let is_unready =
            matches!(self.record.containers[index].stage, ContainerStage::Running { ready: false, .. });
        let prober = live.startup.as_ref().or(live.readiness.as_ref());
        prober.filter(|_| is_unready && self.is_supervised(index))?.failed_check()
    }

    /// Returns what the replica waits for, or its last problem. The text must not contain values that change by
    /// themselves, such as a remaining time: each change is reported.
    fn message(&self) -> Option<ReplicaMessage> {
        // The control plane stores this text as the reason of the result.
        if self.is_attempt() && self.record.failure.is_some() {
            return self.record.failure.clone().map(ReplicaMessage::failed);
        }
        if let Some(reason) = self.cleaning.last_error() {
            return Some(ReplicaMessage::waiting(format!("cannot be cleaned up yet: {reason}")));
        }
        let has_result = self.is_attempt() && self.record.phase > Phase::Stopping;
        if self.permission.kill_at().is_some()
            && self.record.assignment.desired != Desired::Stopped
            && !has_result
        {
            let setting = self.record.assignment.template.lease_setting();
            let text = format!("stopped until this node reaches a leader ({setting})");
            return Some(ReplicaMessage::waiting(text));
        }
        match self.record.phase {
            Phase::Failed => self.record.failure.clone().map(ReplicaMessage::failed),
            Phase::Assigned | Phase::Preparing | Phase::Prepared | Phase::Running => {
                self.current_problem().map(ReplicaMessage::waiting)
            }
            Phase::Stopping | Phase::Completed | Phase::Removed => None,
        }
    }

    fn current_problem(&self) -> Option<String> {
        if let Sandbox::Missing(attempts) = &self.sandbox
            && let Some(reason) = attempts.last_error()
        {
            return Some(format!("cannot be prepared yet: {reason}"));
        }
        if let Some(reason) = self.freezing.last_error() {
            return Some(format!("cannot be paused or resumed: {reason}"));
        }
        if let Some(reason) = self.sleeper.last_error() {
            return Some(format!("its connections cannot be held or released for its sleep: {reason}"));
        }
        if let Some(writer) = &self.other_writer {
            return Some(writer.to_string());
        }
        let of_container = (0..self.record.containers.len()).find_map(|index| self.container_problem(index));
        of_container
            .into_iter()
            .chain(self.loopback_problem())
            .chain(self.observed_hooks().failure)
            .reduce(|first, second| format!("{first}; {second}"))
    }

    fn loopback_problem(&self) -> Option<String> {
        let containers = self.record.containers.iter().zip(&self.live);
        let mut running =
            containers.filter(|(container, _)| matches!(container.stage, ContainerStage::Running { .. }));
        let (_, live) = running.find(|(_, live)| !live.ports.loopback_only.is_empty())?;
        let addresses: Vec<String> = live.ports.loopback_only.iter().map(ToString::to_string).collect();
        Some(format!(
            "the program listens on {} only, which callers and probes cannot reach; let it listen on 0.0.0.0",
            addresses.join(" and ")
        ))
    }

    fn container_problem(&self, index: usize) -> Option<String> {
        let (container, live) = (&self.record.containers[index], &self.live[index]);
        let name = &self.spec(index).name;
        if let HookState::Running(kind) = live.hooks {
            return Some(format!("container {name}: {kind} is running"));
        }
        match container.stage {
            ContainerStage::BackingOff { .. } => {
                let exit = container.last_exit.as_ref()?;
                let hint = if exit.cause.is_success() && container.restarts >= 2 { RUNS_ONCE } else { "" };
                Some(format!("container {name}: {}; waiting to start it again{hint}", exit.cause))
            }
            ContainerStage::Running { ready, .. } => {
                let failing =
                    |prober: &Option<Prober>| Some(prober.as_ref()?.last_error.as_ref()?.error.clone());
                let say = |kind: &str, ActionError { reason, fault }| match fault {
                    Fault::Replica => format!("container {name}: {kind} probe fails: {reason}"),
                    Fault::Node => {
                        format!(
                            "container {name}: {kind} probe cannot run because of a problem on this node: {reason}"
                        )
                    }
                };
                let startup = failing(&live.startup).map(|detail| say("startup", detail));
                let readiness = || failing(&live.readiness).filter(|_| !ready).map(|d| say("readiness", d));
                let liveness = || failing(&live.liveness).map(|detail| say("liveness", detail));
                let first = || {
                    let pause = live.startup.as_ref().or(live.readiness.as_ref())?.first_pause()?;
                    Some(format!("container {name}: the first probe runs {pause} after its start"))
                };
                startup.or_else(readiness).or_else(liveness).or_else(first)
            }
            ContainerStage::Waiting => {
                let reason = live.starting.last_error()?;
                Some(format!(
                    "container {name} cannot be started yet because of a problem on this node: {reason}"
                ))
            }
            ContainerStage::Starting | ContainerStage::Ended => None,
        }
    }
}
