//! Random generation of the parts of a plan.

use model::{Bytes, MilliCpu, Millis, ServiceKey, Slot, Timestamp};

use super::{Fault, MembershipRequest, Net, NodePlan, ServiceDraft, UserRequest, key};
use crate::{
    behaviour::Behaviour,
    clocks::{HOUR_MS, HostClock},
    random::Random,
    trace::BEGINNING,
    values, volumes,
};

pub(super) fn draw_membership_requests(
    servers: usize,
    span: u64,
    random: &mut Random,
) -> Vec<(Timestamp, UserRequest)> {
    let mut requests: Vec<(Timestamp, UserRequest)> = (0..servers)
        .map(|server| (moment(span / 3, random), UserRequest::Members(MembershipRequest::Introduce(server))))
        .collect();
    for _ in 0..random.between(1, 5) {
        // Includes servers that are added later.
        let server = random.between(0, servers as u64 + 1) as usize;
        let what = match random.between(1, 10) {
            1..=3 => MembershipRequest::Join,
            4 => MembershipRequest::JoinAsLearner,
            5 => MembershipRequest::Promote(server),
            6 => MembershipRequest::Demote(server),
            7 | 8 => MembershipRequest::Remove(server),
            _ => MembershipRequest::Transfer(server),
        };
        requests.push((moment(span, random), UserRequest::Members(what)));
    }
    requests
}

pub(super) fn draw_net(random: &mut Random) -> Net {
    let slow_ms = random.pick(&[20, 100, 1_000, 3_000]);
    if random.one_in(3) {
        return Net { lost_per_mille: 0, twice_per_mille: 0, slow_ms: 10 };
    }
    Net { lost_per_mille: random.between(0, 150), twice_per_mille: random.between(0, 50), slow_ms }
}

pub(super) fn moment(span: u64, random: &mut Random) -> Timestamp {
    BEGINNING + random.millis(0, span)
}

pub(super) fn draw_node(random: &mut Random) -> NodePlan {
    let memory = Bytes(random.between(6, 32) * (64 << 20));
    NodePlan {
        clock: HostClock::draw(&mut random.fork()),
        cpu: MilliCpu(random.between(1, 8) * 1_000),
        memory,
        joins_after: Millis::ZERO,
    }
}

pub(super) fn draw_requests(gentle: bool, span: u64, random: &mut Random) -> Vec<(Timestamp, UserRequest)> {
    let behaviours: &[Behaviour] = if gentle { &Behaviour::SOUND } else { &Behaviour::ALL };
    let services = random.between(1, 3);
    let mut requests = Vec::new();
    for number in 1..=services {
        let first = BEGINNING + random.millis(0, span / 4);
        requests.push((
            first,
            UserRequest::Apply(vec![(key(number), ServiceDraft::draw(number, behaviours, random))]),
        ));
        for _ in 0..random.between(0, 5) {
            requests.push((moment(span, random), draw_request(number, behaviours, random)));
        }
    }
    if random.one_in(4) {
        let all = (1..=services).map(|number| (key(number), ServiceDraft::draw(number, behaviours, random)));
        let all = UserRequest::Apply(all.collect());
        requests.push((moment(span, random), all));
    }
    requests
}

/// Gives volumes to some services, and moves them. Returns whether a service has one.
pub(super) fn add_volumes(
    requests: &mut Vec<(Timestamp, UserRequest)>,
    span: u64,
    random: &mut Random,
) -> bool {
    let mut has_volumes = false;
    for number in 1..=3 {
        if !random.one_in(4) {
            continue;
        }
        has_volumes = true;
        let service = key(number);
        for draft in drafts_of(service.clone(), requests) {
            draft.spec.template.main.mounts.push(volumes::mount(&service));
        }
        for _ in 0..random.between(0, 4) {
            let slot = Slot::new(random.between(1, 3) as u32).unwrap_or(Slot(std::num::NonZeroU32::MIN));
            requests.push((moment(span, random), UserRequest::MoveVolume(service.clone(), slot)));
        }
    }
    has_volumes
}

/// Gives configs to some services, and changes them.
pub(super) fn add_configs(requests: &mut Vec<(Timestamp, UserRequest)>, span: u64, random: &mut Random) {
    for service in (1..=3).map(key) {
        if random.one_in(3) {
            drafts_of(service.clone(), requests).for_each(|draft| values::add_to(&service, draft));
            let changes = random.between(0, 4);
            requests.extend(
                (0..changes).map(|_| (moment(span, random), UserRequest::Configure(service.clone()))),
            );
        }
    }
}

/// Returns all declarations of a service.
pub(super) fn drafts_of(
    service: ServiceKey,
    requests: &mut [(Timestamp, UserRequest)],
) -> impl Iterator<Item = &mut ServiceDraft> {
    let drafts = requests.iter_mut().flat_map(|(_, request)| match request {
        UserRequest::Apply(writes) => writes.iter_mut().map(|(key, draft)| (&*key, draft)).collect(),
        UserRequest::Create(key, draft) => vec![(&*key, draft)],
        _ => Vec::new(),
    });
    drafts.filter(move |(key, _)| **key == service).map(|(_, draft)| draft)
}

pub(super) fn draw_request(number: u64, behaviours: &[Behaviour], random: &mut Random) -> UserRequest {
    match random.between(1, 13) {
        13 => UserRequest::Create(key(number), ServiceDraft::draw(number, behaviours, random)),
        1..=5 => UserRequest::Apply(vec![(key(number), ServiceDraft::draw(number, behaviours, random))]),
        6 | 7 => UserRequest::Scale(key(number), random.between(0, 5) as u32),
        8 => UserRequest::Undo(key(number)),
        9 => UserRequest::UndoRelease(key(number)),
        10 => UserRequest::Restart(key(number)),
        11 => UserRequest::Delete(key(number)),
        _ => UserRequest::Read,
    }
}

/// The hosts that faults can affect.
pub(super) struct Hosts {
    pub(super) servers: usize,
    pub(super) nodes: usize,
    pub(super) gentle: bool,
}

impl Hosts {
    pub(super) fn draw_fault(&self, random: &mut Random) -> Fault {
        let node = random.between(0, self.nodes as u64 - 1) as usize;
        let server = self.draw_server(random);
        let count = |random: &mut Random| random.between(0, 12) as u32;
        match random.between(1, 12) {
            1 | 2 => Fault::ServerCrash { server, effects: count(random) },
            3 => Fault::LeaderCrash { effects: count(random) },
            4 => Fault::PowerLoss { server, operations: count(random) },
            5 | 6 => Fault::AgentCrash { node, actions: count(random) },
            7 | 8 => Fault::SessionCut { node },
            9 => Fault::Partition { node, lasts: random.millis(100, 45_000) },
            10 => Fault::SlowDisk { server, lasts: random.millis(100, 10_000) },
            11 => Fault::BothCrash { server, node },
            _ if self.gentle => Fault::SessionCut { node },
            _ if random.one_in(2) => Fault::AgentStop { node },
            _ => Fault::NodeReboot { node },
        }
    }

    /// Returns a fault that requires several servers.
    pub(super) fn draw_split(&self, random: &mut Random) -> Fault {
        let lasts = random.millis(500, 20_000);
        let server = self.draw_server(random);
        match random.between(1, 8) {
            8 => Fault::DiskLost { server },
            1..=3 => Fault::LeaderSplit { lasts, is_late: random.one_in(2) },
            4 | 5 => Fault::Split { side: random.between(1, (1 << self.servers) - 2) as u8, lasts },
            6 => Fault::OneWay { from: server, to: (server + 1) % self.servers, lasts },
            _ => Fault::LeaderCrash { effects: random.between(0, 12) as u32 },
        }
    }

    /// Returns a forward or backward jump of a wall clock. Its size ranges from an NTP correction to a wrong time zone.
    pub(super) fn draw_jump(&self, random: &mut Random) -> Fault {
        let most = random.pick(&[3_000, 60_000, 600_000, 6 * HOUR_MS]);
        let by_ms = random.between(0, 2 * most) as i64 - most as i64;
        match random.between(1, 5) {
            1 | 2 => Fault::LeaderClockJump { by_ms },
            3 | 4 => Fault::ClockJump { server: self.draw_server(random), by_ms },
            _ => Fault::NodeClockJump { node: random.between(0, self.nodes as u64 - 1) as usize, by_ms },
        }
    }

    fn draw_server(&self, random: &mut Random) -> usize {
        random.between(0, self.servers as u64 - 1) as usize
    }
}
