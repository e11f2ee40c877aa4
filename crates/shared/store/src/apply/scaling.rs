//! Changes of the number of replicas: by users, by the load, and by a new range. Also the programs that a shrink or a
//! sleep has killed.

use model::{
    Event, EventKind, KilledProgram, Mode, RolloutPhase, Scaled, Service, ServiceKey, ServiceSpec, Timestamp,
};

use super::{Changes, Outcome, Rejected, stages::Stages};
use crate::State;

impl State {
    /// Changes the number of replicas and keeps the current revision, also after a rollback, when the spec still has
    /// the template that failed. A rollout in progress continues, and a paused stage stays paused unless it had no
    /// replicas.
    pub(super) fn scale(
        &mut self,
        key: ServiceKey,
        replicas: u32,
        at: Timestamp,
    ) -> Result<(Outcome, Changes), Rejected> {
        let service = self.services.get(&key).cloned().ok_or_else(|| Rejected::NoService(key.clone()))?;
        if service.deleting_since.is_some() {
            return Err(Rejected::Deleting(key));
        }
        if service.spec.mode != Mode::Replicated {
            return Err(Rejected::NotScalable { service: key, is: service.spec.mode.noun() });
        }
        let revision = service.revision;
        if service.replicas() == replicas {
            return Ok((Outcome::Unchanged { revision }, Changes::default()));
        }
        let change = format!("scaled from {} to {replicas}", service.replicas());
        self.record_service_event(at, &key, EventKind::Applied { change, slot: None });
        let mut next = Service::clone(&service);
        match &mut next.scaled {
            Some(scaled) => *scaled = Scaled { replicas, reason: "`wharf scale`".to_owned() },
            None => next.spec.replicas = replicas,
        }
        next.resumes = service.instruction.halts();
        next.advance_generation(revision);
        let is_paused = matches!(service.rollout.phase, RolloutPhase::Paused { .. });
        let stays_paused = is_paused && service.stage().is_some() && service.replicas() > 0;
        if service.rollout.phase.is_over() && !stays_paused {
            next.rollout.stage = self.next_stage(&next, revision, Stages::Skip);
            self.start_rollout(next, revision, at);
        } else {
            self.continue_rollout(next, at);
        }
        Ok((Outcome::Changed { revision, rollout: false }, Changes::of_service(&key)))
    }

    pub(super) fn follow_load(&mut self, key: &ServiceKey, scaled: Scaled, at: Timestamp) {
        let Some(service) = self.service_mut(key).filter(|service| service.scaled.is_some()) else { return };
        let Scaled { replicas, reason } = &scaled;
        let change = format!("scaled from {} to {replicas} for {reason}", service.replicas());
        if *replicas < service.replicas() {
            service.rollout.available = service.rollout.available.min(*replicas);
            service.scripts.iter_mut().for_each(|runs| runs.slots.retain(|slot, _| slot.get() <= *replicas));
        }
        service.scaled = Some(scaled);
        self.record_service_event(at, key, EventKind::Applied { change, slot: None });
    }

    /// Updates [`Service::killed`] if an event reports the stop of a container.
    pub(super) fn note_stop(&mut self, event: &Event) {
        let EventKind::ContainerExited { container, stop: Some(stop), .. } = &event.kind else { return };
        let Some(service) = event.service.as_ref().and_then(|key| self.service_mut(key)) else { return };
        if !stop.killed {
            service.killed.take_if(|killed| killed.container == *container);
        } else if stop.is_unattended && !stop.ignored_signal {
            let (generation, container) = (service.generation, container.clone());
            service.killed = Some(KilledProgram { generation, container, after: stop.took });
        }
    }
}

/// Returns [`Service::scaled`] under a new spec: the number nearest to the one of `old` within the range.
pub(super) fn within_range(old: Option<&Service>, spec: &ServiceSpec) -> Option<Scaled> {
    let (scale, before) = (spec.scale.as_ref()?, old.map_or(0, Service::replicas));
    let replicas = scale.clamp(before);
    let kept = old.and_then(|old| old.scaled.clone()).filter(|_| replicas == before);
    let reason = match replicas {
        _ if replicas == scale.min => "its minimum",
        _ if replicas == scale.max => "its maximum",
        _ => "its earlier `replicas`",
    };
    kept.or(Some(Scaled { replicas, reason: reason.to_owned() }))
}
