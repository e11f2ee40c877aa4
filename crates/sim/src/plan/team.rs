//! The plan of a team that deploys one project from CI. It exists for the promises of `check::promises`.
//!
//! The team pushes good and bad commits, splits and renames services, rotates a secret, scales, and undoes. Its hosts have
//! room, and its programs work unless their commit is bad, so that each failed request has a cause in the cluster.

mod project;

use std::collections::{BTreeMap, BTreeSet};

use manager::Request;
use model::{
    Atomic, Bytes, Declaration, MilliCpu, Millis, OnFailure, ServiceKey, Timestamp, ValueSetDeclaration,
    Values, value_set::UNNAMED,
};

use super::{Fault, Net, NodePlan, OlderHosts, Plan, UserRequest, draw::draw_node};
use crate::{behaviour::Behaviour, random::Random, trace::BEGINNING};
use project::{Api, Flaw, Project, key};
pub(crate) use project::{KEY, PATHS, SERVES, UPGRADES, secret};

/// The images that the hosts of a team have: one for each commit.
pub(super) const IMAGES: u64 = 30;
/// The time after which each release of the team has ended.
const SETTLED: Millis = Millis::from_secs(80);

/// The project, and the requests so far.
struct Team {
    random: Random,
    now: Timestamp,
    requests: Vec<(Timestamp, UserRequest)>,
    project: Project,
    /// [`Atomic::NO_TIMEOUT`] for deploys without options.
    timeout: Millis,
}

impl Plan {
    pub(super) fn of_team(seed: u64) -> Plan {
        let mut random = Random::new(seed ^ 0x7ea3);
        let servers = random.pick(&[1, 3]);
        let roomy = |node| NodePlan { cpu: MilliCpu(8_000), memory: Bytes(8 << 30), ..node };
        let nodes = Vec::from_iter((0..3).map(|_| roomy(draw_node(&mut random))));
        let older = OlderHosts::draw(seed);
        let mut team = Team::begin(older, random.fork());
        for _ in 0..random.between(2, 5) {
            team.act();
        }
        let span = team.now.since(BEGINNING).0;
        let fault = |_| {
            let cut = Fault::SessionCut { node: random.between(0, 2) as usize };
            (BEGINNING + random.millis(0, span), random.pick(&[Fault::LeaderCrash { effects: 3 }, cut]))
        };
        let mut faults = Vec::from_iter((0..seed % 5).map(fault));
        if random.one_in(3) {
            faults.push(team.lose_host_during_stalled_rollout());
        }
        let mut plan = Plan {
            seed,
            is_of_team: true,
            servers,
            older,
            net: Net {
                lost_per_mille: random.pick(&[0, 10, 100]),
                twice_per_mille: random.pick(&[0, 20]),
                slow_ms: random.pick(&[10, 100]),
            },
            tick: if servers == 1 { Millis(500) } else { Millis(100) },
            nodes,
            requests: team.requests,
            faults,
            calm_at: team.now,
            gentle: true,
            snapshot_every: random.between(40, 200),
            database: None,
            may_lose_volumes: false,
            stop_first: None,
            outage: None,
            sent_by_ci: BTreeSet::new(),
            max_replicas: None,
            first_visit: None,
            rushes: Vec::new(),
        };
        plan.add_upgrades();
        plan
    }
}

impl Team {
    fn begin(older: OlderHosts, mut random: Random) -> Team {
        let project = Project::draw(older, &mut random);
        // Only `--atomic` takes back a service that pauses.
        let is_explicit = project.on_failure == OnFailure::Pause || random.one_in(4);
        let mut team = Team {
            now: BEGINNING + Millis::from_secs(8),
            requests: Vec::new(),
            project,
            timeout: if is_explicit { Millis::from_secs(120) } else { Atomic::NO_TIMEOUT },
            random,
        };
        team.rotate_secret();
        team.now = team.now + Millis::from_secs(2);
        team.push(None, Vec::new());
        team.now = team.now + Millis::from_secs(40);
        team
    }

    fn act(&mut self) {
        let service = key(self.random.pick(&[self.project.site, "worker"]));
        let request = match self.random.between(1, 13) {
            1..=3 => {
                let flaw = self.project.draw_flaw(&mut self.random);
                self.push(Some(flaw), Vec::new());
                None
            }
            4 if self.project.api != Api::OwnService => return self.split(),
            5 if self.project.site == "web" => return self.rename(),
            6 => {
                self.rotate_secret();
                None
            }
            7 | 8 => Some(UserRequest::Undo(service)),
            9 | 10 => Some(UserRequest::UndoRelease(service)),
            11 => Some(UserRequest::Scale(service, 4)),
            _ => {
                self.push(None, Vec::new());
                None
            }
        };
        self.requests.extend(request.map(|request| (self.now, request)));
        self.now = self.now + self.random.pick(&[Millis(2_000), Millis(9_000), Millis(30_000), SETTLED]);
    }

    /// Gives `/api` a service of its own.
    fn split(&mut self) {
        self.project.api = Api::OwnService;
        self.restructure(Vec::new());
    }

    fn rename(&mut self) {
        self.project.site = "site";
        self.restructure(vec![key("web")]);
    }

    /// Lets a change of the structure settle. Its first attempt may fail, and a further commit keeps later undos from
    /// returning to the old structure.
    fn restructure(&mut self, pruned: Vec<ServiceKey>) {
        let flaw = self.random.one_in(2).then(|| self.project.draw_flaw(&mut self.random));
        for flaw in flaw.map(Some).into_iter().chain([None, None]) {
            self.now = self.now + SETTLED;
            self.push(flaw, pruned.clone());
        }
        self.now = self.now + SETTLED;
    }

    /// Spares the first host, which has the database.
    fn lose_host_during_stalled_rollout(&mut self) -> (Timestamp, Fault) {
        self.now = self.now + SETTLED;
        let mut drafts = self
            .project
            .commit(Some(Flaw::Program(self.project.site, Behaviour::NeverReady)), &mut self.random);
        drafts.retain(|(service, _)| *service == key(self.project.site));
        drafts[0].1.spec.update.healthy_deadline = Millis::from_secs(100);
        drafts[0].1.spec.update.progress_deadline = Millis::from_secs(120);
        self.requests.push((self.now, UserRequest::Apply(drafts)));
        let (at, node) = (self.now + self.random.millis(1_000, 10_000), self.random.between(1, 2) as usize);
        self.now = self.now + Millis::from_secs(100);
        (at, Fault::HostLost { node, removed_after: Millis::from_secs(80) })
    }

    fn rotate_secret(&mut self) {
        let value = self.requests.len().to_string();
        let declaration = Declaration::ValueSet(ValueSetDeclaration {
            key: secret(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            values: Some(Values::from([(UNNAMED.to_owned(), value.as_str().into())])),
            merge: true,
        });
        let request = Request::Apply { declarations: vec![declaration], dry_run: false };
        self.requests.push((self.now, UserRequest::Plain(request)));
    }

    fn push(&mut self, flaw: Option<Flaw>, pruned: Vec<ServiceKey>) {
        let drafts = self.project.commit(flaw, &mut self.random);
        let commit = self.project.head();
        self.requests
            .push((self.now, UserRequest::Release { commit, drafts, pruned, timeout: self.timeout }));
    }
}
