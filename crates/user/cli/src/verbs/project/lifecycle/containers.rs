//! Stops and starts the services and jobs of a project in place.
//!
//! Services get an [`Instruction`]. Jobs have no lasting containers, so their runs are started or cancelled instead.
//! Each operation works in waves of services that do not depend on each other, and waits for the nodes after each wave.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use client::{
    Client,
    query::{self, StatusQuery},
    status::{ReplicaView, ServiceView},
    volumes,
    wait::{
        Outcome,
        instructions::{Goal, evaluate},
    },
};
use deploy_planner::order::{Graph, Keys};
use futures_util::{StreamExt as _, stream};
use model::{Instruction, Millis, Name, Operation, Phase, RevisionNumber, ServiceKey};
use proto::v1;

use crate::{
    exit::{Code, Failure},
    output::{collect_answers, eprint, plan::folder_data, progress::Progress, say, warn_of},
    verbs::containers::job,
    wait::{Driver, WaitTarget},
};

pub(super) const SIGKILL: u8 = 9;

/// The reason why an operation is incomplete.
#[derive(Debug)]
pub enum Setback {
    /// A request has failed, or was refused.
    Error(Failure),
    /// A service has missed its goal, and the progress has said why.
    Reported(Outcome),
}

impl Setback {
    /// Returns the outcome of a missed goal, for callers that continue after one.
    pub fn reported(result: Result<(), Setback>) -> Result<Option<Outcome>, Failure> {
        match result {
            Ok(()) => Ok(None),
            Err(Setback::Reported(outcome)) => Ok(Some(outcome)),
            Err(Setback::Error(failure)) => Err(failure),
        }
    }

    /// Fails with the most severe of the outcomes.
    fn worst(outcomes: impl IntoIterator<Item = Outcome>) -> Result<(), Setback> {
        let missed = outcomes.into_iter().filter(|outcome| *outcome != Outcome::Done);
        missed
            .max_by_key(|outcome| Code::from(*outcome).severity())
            .map_or(Ok(()), |worst| Err(Setback::Reported(worst)))
    }
}

impl<E: Into<Failure>> From<E> for Setback {
    fn from(error: E) -> Setback {
        Setback::Error(error.into())
    }
}

/// The services and jobs of a project, as they were when a command began.
pub struct Containers<'a> {
    pub(super) client: &'a mut Client,
    all: BTreeMap<ServiceKey, ServiceView>,
    pub order: Graph,
    pub(super) restart_order: Graph,
    deadline: Option<Instant>,
}

impl<'a> Containers<'a> {
    pub async fn read(
        client: &'a mut Client,
        namespaces: impl IntoIterator<Item = &Name>,
    ) -> Result<Containers<'a>, Failure> {
        let mut all = BTreeMap::new();
        for namespace in BTreeSet::from_iter(namespaces) {
            let services = query::status(client, StatusQuery::namespace(namespace)).await?.services;
            let lasting = services.into_iter().filter(|found| found.service.deleting_since.is_none());
            all.extend(lasting.map(|found| (found.service.key.clone(), found)));
        }
        let services = || all.values().map(|found: &ServiceView| &found.service);
        let (order, restart_order) = (Graph::of(services()), Graph::of_restarts(services()));
        Ok(Containers { client, all, order, restart_order, deadline: None })
    }

    /// Limits all following waits together.
    pub fn limit(&mut self, time: Option<Duration>) {
        self.deadline = time.and_then(|time| Instant::now().checked_add(time));
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(Instant::now()))
    }

    pub(super) async fn named(&mut self, named: &[ServiceKey]) -> Result<Keys, Failure> {
        match named.iter().find(|key| !self.all.contains_key(key)) {
            Some(unknown) => Err(query::unknown_service(self.client, unknown).await.into()),
            None => Ok(named.iter().cloned().collect()),
        }
    }

    pub(super) fn note_folders(&self, chosen: &Keys) {
        let written = chosen.iter().filter_map(|key| self.all.get(key)).flat_map(|found| {
            let mounts = found.service.spec.template.mounts().filter(|mount| mount.keeps_writes());
            mounts.filter_map(|mount| Some((&found.service.key.namespace, mount.volume()?)))
        });
        for (namespace, volume) in
            BTreeSet::from_iter(written.filter(|(_, name)| compose::is_folder_volume(name)))
        {
            eprint(&format!("note: {}\n", folder_data(namespace, volume)));
        }
    }

    /// Warns of the written folders of hosts whose data is in a volume now. A failed request must not prevent a stop.
    pub(super) async fn warn_of_stale_folders(&mut self, chosen: &Keys) {
        let services = chosen.iter().filter_map(|key| self.all.get(key)).map(|found| &found.service);
        let folders = BTreeSet::from_iter(services.flat_map(|service| {
            let written = service.spec.template.host_folders().filter(|folder| !folder.read_only);
            written.map(move |folder| (&service.key.namespace, folder.volume, folder.path))
        }));
        for (namespace, name, path) in folders {
            let Ok(listing) = volumes::list_again(self.client, Some(namespace)).await else { return };
            if listing
                .volumes
                .iter()
                .any(|found| found.volume.key.name == *name && !found.volume.is_host_folder())
            {
                warn_of(&[format!(
                    "{path} is stale: `wharf volume cp {namespace}/{name} . FOLDER` fetches the present data"
                )]);
            }
        }
    }

    pub fn revision(&self, key: &ServiceKey) -> Option<RevisionNumber> {
        self.all.get(key).map(|found| found.service.revision)
    }

    /// Whether a stop of a service runs a hook.
    pub fn has_pre_stop(&self, key: &ServiceKey) -> bool {
        let running =
            self.all.get(key).filter(|found| found.service.instruction.operation != Operation::Kill);
        let mut all = running.into_iter().flat_map(|found| found.service.spec.template.containers());
        all.any(|container| !container.pre_stop.is_empty())
    }

    /// Stops services and jobs, dependents first, and waits until their programs have ended.
    pub async fn stop(&mut self, chosen: &Keys, grace: Option<Millis>) -> Result<(), Setback> {
        let (instruction, mut missed) =
            (Instruction { grace, ..Instruction::of(Operation::Stop) }, Vec::new());
        for wave in self.order.waves(chosen).into_iter().rev() {
            let active = Vec::from_iter(wave.into_iter().filter(|key| !has_finished(&self.all[key])));
            match Setback::reported(self.instruct(active, instruction).await)? {
                // A hook has failed, and may need the dependencies for another attempt.
                Some(outcome @ Outcome::FailedAndPaused) => return Err(Setback::Reported(outcome)),
                outcome => missed.extend(outcome),
            }
        }
        Setback::worst(missed)
    }

    /// Starts the services and jobs that do not run, each after the conditions of its dependencies among `chosen`. Then
    /// waits for the health of `awaited`.
    pub async fn start(&mut self, chosen: &Keys, awaited: Keys) -> Result<(), Setback> {
        if let Some(paused) = chosen.iter().find(|key| self.all.get(key).is_some_and(is_paused)) {
            return Err(Failure::new(format!("{paused} is paused"))
                .help("use `wharf compose unpause`")
                .into());
        }
        for wave in self.order.waves(chosen) {
            let idle = Vec::from_iter(wave.into_iter().filter(|key| needs_start(&self.all[key])));
            self.start_wave(idle, chosen).await.inspect_err(|setback| {
                if let Setback::Reported(_) = setback {
                    eprint(
                        "note: services that come later in the order were not started; repeat the command for them\n",
                    );
                }
            })?;
        }
        self.await_health(awaited).await
    }

    async fn start_wave(&mut self, idle: Vec<ServiceKey>, chosen: &Keys) -> Result<(), Setback> {
        let awaited = idle.iter().map(|key| (key, &self.order.dependencies(key) & chosen)).collect();
        self.await_conditions(awaited).await?;
        self.instruct(idle, Instruction::of(Operation::Start)).await
    }

    /// Takes back a stop, for the services that ran when the command began.
    pub async fn resume(&mut self, chosen: &Keys) -> Result<(), Setback> {
        let ran = |found: &ServiceView| {
            runs(found) && !found.service.spec.is_job() && found.service.halt().is_none()
        };
        let (mut missed, resume) = (Vec::new(), Instruction::of(Operation::Resume));
        for wave in self.order.waves(chosen) {
            for key in Vec::from_iter(wave.into_iter().filter(|key| ran(&self.all[key]))) {
                // A service whose stop was refused still runs.
                if query::service(self.client, &key).await?.service.halt().is_some() {
                    missed.extend(Setback::reported(self.instruct(vec![key], resume).await)?);
                }
            }
        }
        Setback::worst(missed)
    }

    /// Only dependencies with `restart: true` have an effect on the order.
    pub(super) async fn restart(&mut self, chosen: &Keys, grace: Option<Millis>) -> Result<(), Setback> {
        let instruction = Instruction { grace, ..Instruction::of(Operation::Restart) };
        for wave in self.restart_order.waves(chosen) {
            let awaited =
                wave.iter().map(|key| (key, &self.restart_order.dependencies(key) & chosen)).collect();
            self.await_conditions(awaited).await?;
            let (in_turn, at_once): (Vec<_>, Vec<_>) =
                wave.into_iter().partition(|key| can_take_turns(&self.all[key]));
            let jobs =
                at_once.iter().filter(|key| self.all[*key].service.spec.is_job() && runs(&self.all[*key]));
            Setback::reported(
                self.instruct(jobs.cloned().collect(), Instruction::of(Operation::Stop)).await,
            )?;
            self.instruct(at_once, instruction).await?;
            for key in in_turn {
                self.restart_in_turn(key, instruction).await?;
            }
        }
        Ok(())
    }

    /// Returns what a caller awaits for services to be available after [`Containers::restart`].
    pub(super) fn restarted(&self, chosen: &Keys) -> Vec<WaitTarget> {
        let services = chosen.iter().filter(|key| !self.all[*key].service.spec.is_job()).cloned();
        services.map(|service| WaitTarget::Available { service }).collect()
    }

    /// Restarts each slot once its predecessor is ready again. Those that do not serve are first, and delay no other.
    async fn restart_in_turn(&mut self, key: ServiceKey, instruction: Instruction) -> Result<(), Setback> {
        let turns =
            BTreeSet::from_iter(kept(&self.all[&key]).map(|view| (view.is_ready(), view.replica.slot)));
        let mut missed = Vec::new();
        for turn @ &(serves, slot) in &turns {
            let result =
                self.instruct(vec![key.clone()], Instruction { slot: Some(slot), ..instruction }).await;
            if !serves {
                missed.extend(Setback::reported(result)?);
                continue;
            }
            result?;
            if Some(turn) != turns.last() {
                self.wait(vec![(Goal::ReadyIn(slot), key.clone())]).await?;
            }
        }
        Setback::worst(missed)
    }

    pub(super) async fn kill(&mut self, chosen: &Keys, signal: u8) -> Result<(), Setback> {
        let running = Vec::from_iter(chosen.iter().filter(|key| runs(&self.all[*key])).cloned());
        if running.is_empty() {
            say("no container to kill");
        }
        let operation = if signal == SIGKILL { Operation::Kill } else { Operation::Signal(signal) };
        self.instruct(running, Instruction::of(operation)).await
    }

    /// Like Docker, changes all that it can, and fails if a running service has the wanted state already.
    pub(super) async fn set_paused(&mut self, chosen: &Keys, operation: Operation) -> Result<(), Setback> {
        let pauses = operation == Operation::Pause;
        let running =
            chosen.iter().filter(|key| runs(&self.all[*key]) || is_paused(&self.all[*key])).cloned();
        let (unchanged, others): (Vec<_>, Vec<_>) =
            running.partition(|key| is_paused(&self.all[key]) == pauses);
        let missed = Setback::reported(self.instruct(others, Instruction::of(operation)).await)?;
        match unchanged.first() {
            Some(key) => {
                Err(Failure::new(format!("{key} is {} paused", if pauses { "already" } else { "not" }))
                    .into())
            }
            None => Setback::worst(missed),
        }
    }

    /// Waits for those of the dependencies of services for which a start is not enough. Optional ones may fail.
    async fn await_conditions(&mut self, dependents: Vec<(&ServiceKey, Keys)>) -> Result<(), Setback> {
        let (mut required, mut optional) = (Keys::new(), Keys::new());
        for (key, dependencies) in dependents {
            let spec = &self.all[key].service.spec;
            for other in dependencies.into_iter().filter(|other| !spec.depends_on_start.contains(&other.name))
            {
                let is_optional = spec.depends_on_optional.contains(&other.name);
                if is_optional { &mut optional } else { &mut required }.insert(other);
            }
        }
        Setback::reported(self.await_goal(&optional - &required, Goal::ReadyUnlessUnhealthy).await)?;
        self.await_health(required).await
    }

    /// Waits until services are ready, and jobs have succeeded.
    pub async fn await_health(&mut self, keys: Keys) -> Result<(), Setback> {
        self.await_goal(keys, Goal::Ready).await
    }

    async fn await_goal(&mut self, keys: Keys, of_services: Goal) -> Result<(), Setback> {
        let goal = |key: &ServiceKey| {
            if self.all[key].service.spec.is_job() { Goal::Succeeded } else { of_services }
        };
        let goals =
            keys.into_iter().filter(|key| self.all.contains_key(key)).map(|key| (goal(&key), key)).collect();
        self.wait(goals).await
    }

    /// Sends an instruction to services and jobs, and waits until it is carried out.
    async fn instruct(&mut self, keys: Vec<ServiceKey>, instruction: Instruction) -> Result<(), Setback> {
        let instruct = |key: ServiceKey| {
            let (mut client, is_job) = (self.client.clone(), self.all[&key].service.spec.is_job());
            async move {
                let goal = match is_job {
                    true => instruct_job(&mut client, &key, instruction.operation).await?,
                    false => instruct_service(&mut client, &key, instruction).await?,
                };
                Ok::<_, Failure>((goal, key))
            }
        };
        // A failure cancels no request, so the result does not depend on their timing.
        let answers: Vec<_> =
            stream::iter(keys).map(instruct).buffered(client::MAX_PARALLEL_CALLS).collect().await;
        self.wait(collect_answers(answers)?).await
    }

    async fn wait(&mut self, goals: Vec<(Goal, ServiceKey)>) -> Result<(), Setback> {
        if goals.is_empty() {
            return Ok(());
        }
        let keys = || goals.iter().map(|(_, key)| key);
        let (query, names) = (StatusQuery::named(keys()), Vec::from_iter(keys().map(ToString::to_string)));
        let overdue = "not finished within the timeout; the change continues";
        let mut driver = Driver::new(Progress::new(), self.time_left());
        let awaited = goals
            .iter()
            .filter(|(goal, _)| matches!(goal, Goal::Ready | Goal::ReadyIn(_) | Goal::ReadyUnlessUnhealthy));
        driver.explained = awaited.map(|(_, key)| WaitTarget::Available { service: key.clone() }).collect();
        driver.names_kills = goals.iter().any(|(goal, _)| {
            matches!(goal, Goal::CarriedOut(given) if matches!(given.operation, Operation::Stop | Operation::Restart))
        });
        let judge = async |_: &mut Client, answer: &client::status::ClusterStatus| {
            Ok(goals.iter().map(|(goal, key)| evaluate(*goal, answer.service(key), &answer.nodes)).collect())
        };
        driver.watch(self.client, query, &names, overdue, judge).await?;
        Setback::worst(driver.ended.into_values())
    }
}

async fn instruct_service(
    client: &mut Client,
    key: &ServiceKey,
    instruction: Instruction,
) -> Result<Goal, Failure> {
    let request = v1::InstructRequest { service: Some(key.into()), instruction: Some((&instruction).into()) };
    let answer = query::answer_for(client.instruct(request).await, client, key).await?;
    Ok(Goal::CarriedOut(Instruction { number: answer.number, ..instruction }))
}

async fn instruct_job(client: &mut Client, key: &ServiceKey, operation: Operation) -> Result<Goal, Failure> {
    match operation {
        Operation::Start | Operation::Restart => job::start(client, key).await.map(Goal::RunStarted),
        Operation::Stop | Operation::Kill => {
            let cancelled =
                client.cancel_run(v1::CancelRunRequest { service: Some(key.into()), run: None }).await;
            // The run may have ended by itself.
            if cancelled.is_err() && runs(&query::service(client, key).await?) {
                cancelled?;
            }
            Ok(Goal::Idle)
        }
        Operation::Resume | Operation::Pause | Operation::Signal(_) => {
            Err(Failure::new(format!("{key} is a job, whose run cannot be paused or signalled"))
                .help(format!("wait for its end, or stop it with `wharf job cancel {key}`")))
        }
    }
}

fn kept(found: &ServiceView) -> impl Iterator<Item = &ReplicaView> {
    found.replicas.iter().filter(|view| view.replica.fills_slot())
}

fn has_ended(view: &ReplicaView) -> bool {
    view.observed.as_ref().is_some_and(|seen| seen.has_ended() || seen.is_stopped())
}

fn is_paused(found: &ServiceView) -> bool {
    found.service.instruction.operation == Operation::Pause
}

/// Whether a program of a service or job may be running.
fn runs(found: &ServiceView) -> bool {
    match found.service.spec.is_job() {
        true => found.service.runs.own().any(|run| run.end.is_none()),
        false => kept(found).any(|view| !has_ended(view)),
    }
}

fn needs_start(found: &ServiceView) -> bool {
    !runs(found) || found.service.instruction.halts() || kept(found).any(has_ended)
}

/// Whether nothing runs, and nothing will start by itself.
fn has_finished(found: &ServiceView) -> bool {
    let has_completed =
        |view: &&ReplicaView| view.observed.as_ref().is_some_and(|seen| seen.phase == Phase::Completed);
    !runs(found) && kept(found).filter(has_completed).count() >= found.wanted as usize
}

/// Whether other replicas can serve while one restarts.
fn can_take_turns(found: &ServiceView) -> bool {
    found.wanted > 1
        && found.ready > 0
        && !found.service.instruction.halts()
        && found.service.spent_slots().is_empty()
}
