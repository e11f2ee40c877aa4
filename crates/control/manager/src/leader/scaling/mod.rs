//! Chooses the number of replicas of the services whose `scale` has a signal.
//!
//! - A service grows at once to its measured need, as far as its range, its namespace and the nodes allow. Replicas
//!   without a node would fail the next rollout. So would those that take the room for the next deploy of any service.
//! - It shrinks to its highest need of the last five minutes. While a measurement is missing, the present number counts
//!   as needed. A new leader therefore shrinks nothing for five minutes.
//! - Only changes of the number enter the log.
//!
//! Start at [`Manager::follow_loads`]; `demand` has the measurements of one service, and `finishing` the replicas that
//! a shrink has removed.

mod demand;
mod finishing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    Desired, Load, Millis, NodeId, Replica, RolloutPhase, Scaled, Service, ServiceKey, Signal, Sleep,
    Timestamp, Version,
};
use store::{ScalingStatus, State, Step};

use crate::{Codec, Manager, limits, log::proposals::Origin, requests::progress};
use demand::{Demand, Source, WINDOW};

/// The longest time without a decision, so that missing measurements are noticed.
const INTERVAL: Millis = Millis::from_secs(1);
/// The pause before a service tries again to grow beyond the room that it has found.
const ROOM_PAUSE: Millis = Millis::from_secs(10);
/// The time after which a lack of room or of measurements is a problem.
const LASTING: Millis = Millis::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Scaling {
    services: BTreeMap<ServiceKey, Follower>,
    /// The services with new measurements.
    due: BTreeSet<ServiceKey>,
    all_due_at: Timestamp,
}

#[derive(Debug)]
struct Follower {
    demand: Demand,
    /// Why the service has not got all replicas that it needs, and when that was found.
    shortage: Option<(Timestamp, String)>,
    troubled_since: Option<Timestamp>,
    /// Whether `measure` has printed more than 0.
    has_work: bool,
}

impl Scaling {
    pub(super) fn into_services(self) -> impl Iterator<Item = ServiceKey> {
        self.services.into_keys()
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.services.keys()
    }

    pub(crate) fn has_work(&self, service: &ServiceKey) -> bool {
        self.services.get(service).is_some_and(|follower| follower.has_work)
    }
}

impl<C: Codec> Manager<C> {
    pub(crate) fn load_reported(&mut self, now: Timestamp, node: NodeId, load: Load) {
        let Some(Follower { demand, .. }) = self.leader.scaling.services.get_mut(&load.service) else {
            return;
        };
        let is_own =
            |id| self.state.replica(id).is_some_and(|it| it.node == Some(node) && it.service == load.service);
        let source = match (&demand.signal, load.replica) {
            (Signal::Requests(_), None) => Source::Proxy(node),
            (Signal::Cpu(_), Some(id)) if is_own(id) => Source::Replica(id),
            (Signal::Measure { .. }, Some(id)) if is_own(id) => Source::Command,
            (Signal::Requests(_) | Signal::Cpu(_) | Signal::Measure { .. }, _) => return,
        };
        demand.record(now, source, load.thousandths);
        self.leader.scaling.due.insert(load.service);
    }

    /// Starts, continues or ends the scaling of a service after a change of it.
    pub(super) fn watch_load(&mut self, now: Timestamp, key: &ServiceKey) {
        let service = self.proposed_state().service(key).filter(|service| service.should_serve());
        let wanted = service.and_then(|service| Some((service.spec.signal()?.clone(), service.replicas())));
        let services = &mut self.leader.scaling.services;
        if services.get(key).map(|it| (&it.demand.signal, &it.demand.replicas))
            == wanted.as_ref().map(|(a, b)| (a, b))
        {
            return;
        }
        match wanted {
            Some((signal, replicas)) => {
                let demand = Demand::new(now, signal, replicas);
                let has_work = services.get(key).is_some_and(|earlier| earlier.has_work);
                services
                    .insert(key.clone(), Follower { demand, shortage: None, troubled_since: None, has_work });
            }
            None => drop(services.remove(key)),
        }
        self.observed.change_if(|observed| observed.note_scaling(key, None));
    }

    /// Decides about the services that are due.
    pub(crate) fn follow_loads(&mut self, now: Timestamp) {
        let scaling = &mut self.leader.scaling;
        if scaling.all_due_at <= now {
            scaling.all_due_at = now + INTERVAL;
            scaling.due.extend(scaling.services.keys().cloned());
        }
        for key in std::mem::take(&mut scaling.due) {
            self.watch_load(now, &key);
            let service = self.proposed_state().service(&key).cloned();
            if let Some((service, mut follower)) = service.zip(self.leader.scaling.services.remove(&key)) {
                self.follow_load(now, &service, &mut follower);
                self.leader.scaling.services.insert(key, follower);
            }
        }
    }

    fn follow_load(&mut self, now: Timestamp, service: &Service, follower: &mut Follower) {
        let Some(scale) = &service.spec.scale else { return };
        let (demand, present) = (&mut follower.demand, service.replicas());
        demand.forget_old_loads(now);
        let missing = self.missing_measurement(service, demand);
        let (load, has_work) =
            (demand.signal.describe(demand.load()), demand.has(Source::Command) && demand.load() > 0);
        let need = demand.signal.need(demand.load());
        let highest = demand.highest_need(now, if missing.is_some() { need.max(present) } else { need });
        if std::mem::replace(&mut follower.has_work, has_work) != has_work {
            self.directory.mark_services_dirty([service.key.clone()]);
        }
        let (grown, shrunk) = (scale.clamp(need), scale.clamp(highest));
        follower.shortage.take_if(|_| grown <= present);
        let next = if grown > present
            && follower.shortage.as_ref().is_none_or(|(at, _)| now.since(*at) >= ROOM_PAUSE)
        {
            let (replicas, obstacle) = self.room(now, service, grown);
            follower.shortage = obstacle.map(|reason| (now, reason));
            Scaled { replicas, reason: load.clone() }
        } else if shrunk < present && service.rollout.phase.is_over() && self.has_ready_slots(service, shrunk)
        {
            Scaled { replicas: shrunk, reason: "the highest load of the last 5 minutes".to_owned() }
        } else {
            Scaled { replicas: present, reason: String::new() }
        };
        let replicas = next.replicas;
        if replicas != present {
            let steps = [Step::Scale(next)].into_iter().chain(self.let_finish(service, replicas)).collect();
            if self.propose_command(progress(service, steps, now), Origin::Internal).is_ok() {
                follower.demand.replicas = replicas;
            }
        }
        let trouble = match (&follower.shortage, missing) {
            (Some((_, reason)), _) => {
                Some((LASTING, format!("needs {grown} replicas for {load}, but {reason}")))
            }
            _ if need > scale.max => {
                Some((WINDOW, format!("needs {need} replicas for {load}, but its `max` is {}", scale.max)))
            }
            (None, missing) => {
                missing.map(|reason| (LASTING, format!("its load cannot be measured: {reason}")))
            }
        };
        follower.troubled_since = trouble.as_ref().map(|_| follower.troubled_since.unwrap_or(now));
        let lasting =
            trouble.zip(follower.troubled_since).filter(|((delay, _), since)| now.since(*since) >= *delay);
        let trouble = lasting.map(|((_, reason), since)| (since, reason));
        let status = ScalingStatus { thousandths: follower.demand.load(), trouble };
        self.observed.change_if(|observed| observed.note_scaling(&service.key, Some(status)));
    }

    /// Returns why a part of the load is unknown. A sleeping replica has no load.
    fn missing_measurement(&self, service: &Service, demand: &mut Demand) -> Option<String> {
        let sleeps =
            |replica: &Replica| self.observed.replica(replica.id).is_some_and(|it| it.sleep == Sleep::Asleep);
        let reason = match demand.signal {
            Signal::Requests(_) => {
                let settings = self.state.routing().settings();
                let mut proxies =
                    self.state.nodes().filter(|it| it.down_since.is_none() && settings.runs_on(it));
                let silent = proxies.find(|node| !demand.has(Source::Proxy(node.info.id)))?;
                format!("the proxy of {} does not report", silent.info.name)
            }
            Signal::Cpu(_) => {
                let known =
                    self.serving(service).filter(|it| demand.has(Source::Replica(it.id)) || sleeps(it));
                let slots = BTreeSet::from_iter(known.map(|replica| replica.slot.get()));
                let slot = (1..=service.replicas()).find(|slot| !slots.contains(slot))?;
                format!("slot {slot} has no replica that has finished its start")
            }
            Signal::Measure { .. }
                if self.serving(service).min_by_key(|it| it.slot).is_some_and(|it| sleeps(it)) =>
            {
                demand.forget(Source::Command);
                return None;
            }
            Signal::Measure { .. } if demand.has(Source::Command) => return None,
            Signal::Measure { .. } => "no replica is ready to run `measure`".to_owned(),
        };
        Some(demand.failure().map_or(reason, str::to_owned))
    }

    fn serving(&self, service: &Service) -> impl Iterator<Item = &Arc<Replica>> {
        self.state.replicas_of(&service.key).filter(|it| it.desired == Desired::Running && it.run.is_none())
    }

    /// Whether the first slots are ready, which are those that stay. During stages and pauses, the stable revision has
    /// to be.
    fn has_ready_slots(&self, service: &Service, count: u32) -> bool {
        let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
        let stable =
            service.stage().map(|(_, stage)| stage.baseline).or(service.rollout.from.filter(|_| is_paused));
        let is_ready = |replica: &&Arc<Replica>| {
            stable.is_none_or(|stable| stable == replica.revision)
                && self.listed_unless_down(replica).is_some_and(|listed| listed.is_ready)
        };
        let ready =
            BTreeSet::from_iter(self.serving(service).filter(is_ready).map(|replica| replica.slot.get()));
        (1..=count).all(|slot| ready.contains(&slot))
    }

    /// Returns the highest number of replicas up to `wanted` that fits, and what keeps the next one from fitting.
    fn room(&self, now: Timestamp, service: &Service, wanted: u32) -> (u32, Option<String>) {
        let before = self.proposed_state();
        let unfit = |state: &State| {
            let changed = state.service(&service.key).map(|service| self.changed_service(state, service));
            let unfit = scheduler::forecast(state, &self.observed, changed.as_slice()).remove(&service.key);
            unfit.unwrap_or_default()
        };
        let undeployable = |state: &State| {
            let services = state.services().filter(|it| it.deleting_since.is_none());
            let services = Vec::from_iter(services.map(|it| self.changed_service(state, it)));
            scheduler::without_room_to_deploy(state, &self.observed, &services)
        };
        let undeployable_before = undeployable(before);
        let waiting: u32 = unfit(before).iter().map(|it| it.count).sum();
        let obstacle = |replicas: u32| {
            let (mut after, scaled) = (before.clone(), Scaled { replicas, reason: String::new() });
            let command = progress(service, vec![Step::Scale(scaled)], now);
            let applied = after.apply(Version(before.version().0 + 1), command);
            if applied.is_err() || limits::check((before, &after), [&service.key.namespace]).is_err() {
                return Some(format!("the limits of namespace {} allow no more", service.key.namespace));
            }
            let unfit = unfit(&after);
            let grows = unfit.iter().map(|it| it.count).sum::<u32>() > waiting;
            if grows {
                return unfit.last().map(|it| format!("no more fit: {}", it.reason));
            }
            // The problem names no service, because its readers may not see those of other namespaces.
            let takes_room = !undeployable(&after).is_subset(&undeployable_before);
            takes_room.then(|| "the remaining room on the nodes is needed for deploys".to_owned())
        };
        if obstacle(wanted).is_none() {
            return (wanted, None);
        }
        let further = Vec::from_iter(service.replicas() + 1..wanted);
        let fitting = service.replicas() + further.partition_point(|count| obstacle(*count).is_none()) as u32;
        (fitting, obstacle(fitting + 1))
    }
}
