//! The part of a plan with a service that scales and sleeps. Rushes, single visits, deploys and faults overlap.

use std::ops::Range;

use model::{MilliCpu, Millis, Scale, Signal, Timestamp};

use super::{Fault, NodeAction, Plan, ServiceDraft, UserRequest, draw::Hosts, key};
use crate::{behaviour::Behaviour, random::Random};

/// The number of the service.
pub(crate) const ELASTIC: u64 = 10;

/// A time in which the service needs this number of replicas.
pub(crate) type Rush = (Range<Timestamp>, u32);

pub(super) fn generator(seed: u64) -> Option<Random> {
    let mut random = Random::new(seed ^ 0x5ca1e);
    random.one_in(4).then_some(random)
}

/// Whether the plan with this number has such a service.
pub fn has_scaling(number: u64) -> bool {
    Plan::mixed(number).first_visit.is_some()
}

impl Plan {
    pub(super) fn add_scaling(&mut self, random: &mut Random) {
        if !self.gentle || !self.has_room_for_database() || !self.older.is_empty() {
            return;
        }
        let (first, service) = (self.nodes.len(), key(ELASTIC));
        self.add_large_nodes(2, random);
        let measure = Signal::Measure { command: vec!["count".to_owned()], per: 1 };
        let signal = if random.one_in(2) { Signal::Cpu(MilliCpu(1_000)) } else { measure };
        let scale = Scale { min: random.between(1, 2) as u32, max: 4, signal: Some(signal) };
        let sleep_after = (!random.one_in(4)).then(|| random.millis(1_000, 6_000));
        let declare = |random: &mut Random| {
            let mut draft = ServiceDraft::draw(ELASTIC, &Behaviour::SOUND, random);
            let spec = &mut draft.spec;
            (spec.replicas, spec.depends_on, spec.depends_on_start) = (scale.min, Vec::new(), Vec::new());
            // A limit below the signal's processor is refused.
            spec.template.main.resources.cpu.take_if(|_| matches!(scale.signal, Some(Signal::Cpu(_))));
            spec.template.ports[0].publish = Some(8_000 + ELASTIC as u16);
            draft.resolve_contradictions();
            (draft.spec.replicas, draft.spec.scale, draft.spec.sleep_after) =
                (scale.max, Some(scale.clone()), sleep_after);
            UserRequest::Apply(vec![(key(ELASTIC), draft)])
        };
        self.requests.push((self.calm_at, declare(random)));
        self.first_visit = Some(self.calm_at);
        let hosts = Hosts { servers: self.servers, nodes: self.nodes.len(), gentle: true };
        for _ in 0..random.between(2, 5) {
            let begin = self.calm_at + random.millis(5_000, 25_000);
            let length = random.millis(1_000, 80_000);
            if random.one_in(2) {
                self.rushes.push((begin..begin + length, random.between(2, 6) as u32));
            }
            let (at, node) = (begin + random.millis(0, length.0), first + random.between(0, 1) as usize);
            match random.between(1, 7) {
                1 => self.requests.push((at, declare(random))),
                2 => self.requests.push((at, UserRequest::Restart(service.clone()))),
                3 => self.requests.push((at, UserRequest::Node(node, NodeAction::Drain { within: None }))),
                4 => self.faults.push((at, Fault::AgentCrash { node, actions: random.between(0, 6) as u32 })),
                5 => self.faults.push((at, Fault::LeaderCrash { effects: random.between(0, 12) as u32 })),
                6 => self.faults.push((at, Fault::Partition { node, lasts: random.millis(100, 45_000) })),
                _ => self.faults.push((at, hosts.draw_fault(random))),
            }
            self.calm_at = begin + length;
        }
        self.calm_at = self.calm_at + Millis(1_000);
        self.requests.extend((first..first + 2).map(|node| (self.calm_at, UserRequest::Uncordon(node))));
        match random.between(1, 4) {
            1 => self.rushes.push((self.calm_at..Timestamp(u64::MAX), 3)),
            // The service shrinks.
            2 => self.calm_at = self.calm_at + Millis(320_000),
            _ => {}
        }
    }
}
