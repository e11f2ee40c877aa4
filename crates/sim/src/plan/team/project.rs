//! The files of a team's project: a site, a worker without a check, and for some teams a database with a volume, a
//! migration, a scheduled job and a canary.

use model::{
    CanaryStep, ContainerSpec, CountOrPercent, EnvValue, ImageRef, JobSpec, Millis, Mode, Node, OnFailure,
    Port, PreDeploy, Probe, ProbeAction, ReplicaTemplate, Route, Schedule, ServiceKey, ServiceSpec, Strategy,
    TextPart, TextTemplate, Tls, Trigger, UpdateOrder, ValueRef, ValueSetKey, ValueSetKind, probe::ProbePort,
};

use crate::{
    behaviour::Behaviour,
    check::{migrations::SCHEMA, releases::COMMIT},
    plan::{OlderHosts, PORT, ServiceDraft, name},
    random::Random,
    task::Task,
    volumes,
};

/// The paths of the site.
pub(crate) const PATHS: [&str; 2] = ["/", "/api"];
/// The variable with the paths for which a program has code, separated by spaces.
pub(crate) const SERVES: &str = "SERVES";
/// The variable with the value of the secret.
pub(crate) const KEY: &str = "KEY";

/// The variable of a database whose image changes the format of its data.
pub(crate) const UPGRADES: &str = "UPGRADES";

pub(crate) fn secret() -> ValueSetKey {
    ValueSetKey { kind: ValueSetKind::Secret, namespace: name("team"), name: name("key") }
}

pub(super) fn key(service: &str) -> ServiceKey {
    ServiceKey { namespace: name("team"), name: name(service) }
}

pub(super) struct Project {
    /// The name of the service with the path `/`.
    pub(super) site: &'static str,
    pub(super) api: Api,
    pub(super) on_failure: OnFailure,
    commits: u64,
    replicas: u32,
    /// The number of changes to the database, if there is one.
    database: Option<u32>,
    has_migration: bool,
    has_job: bool,
    strategy: Strategy,
    worker_follows_site: bool,
    /// The previous release does not know `order: auto`.
    worker_runs_alone: bool,
}

/// The way of the requests for `/api`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Api {
    BelowSite,
    RouteOfSite,
    OwnService,
}

/// The fault of a bad commit.
#[derive(Clone, Copy)]
pub(super) enum Flaw {
    Program(&'static str, Behaviour),
    Migration,
}

impl Project {
    pub(super) fn draw(older: OlderHosts, random: &mut Random) -> Project {
        let step = CanaryStep { traffic: 25, pause: random.one_in(2).then_some(Millis::from_secs(5)) };
        Project {
            site: "web",
            api: random.pick(&[Api::BelowSite, Api::RouteOfSite]),
            on_failure: random.pick(&[OnFailure::Rollback, OnFailure::Rollback, OnFailure::Pause]),
            commits: 0,
            replicas: random.between(1, 3) as u32,
            database: random.one_in(2).then_some(0),
            has_migration: random.one_in(2),
            has_job: random.one_in(3),
            strategy: if random.one_in(4) { Strategy::Canary(vec![step]) } else { Strategy::Rolling },
            worker_follows_site: random.one_in(5),
            worker_runs_alone: older.is_empty(),
        }
    }

    pub(super) fn head(&self) -> String {
        format!("c{}", self.commits)
    }

    pub(super) fn draw_flaw(&self, random: &mut Random) -> Flaw {
        let behaviour = random.pick(&[Behaviour::Crashing, Behaviour::NeverReady]);
        // Without a check, only a crash shows.
        let of_worker = |behaviour| Flaw::Program("worker", behaviour);
        let mut flaws = vec![
            Flaw::Program(self.site, behaviour),
            of_worker(Behaviour::Crashing),
            of_worker(Behaviour::CrashingLate),
        ];
        flaws.extend((self.api == Api::OwnService).then_some(Flaw::Program("api", behaviour)));
        flaws.extend(self.has_migration.then_some(Flaw::Migration));
        random.pick(&flaws)
    }

    /// Makes a commit, and returns its services.
    pub(super) fn commit(
        &mut self,
        flaw: Option<Flaw>,
        random: &mut Random,
    ) -> Vec<(ServiceKey, ServiceDraft)> {
        self.commits += 1;
        self.database = self
            .database
            .map(|changes| changes + u32::from(random.one_in(if flaw.is_some() { 2 } else { 4 })));
        let migration = match flaw {
            Some(Flaw::Migration) => Task::Failing,
            Some(Flaw::Program(..)) | None => Task::Quick,
        };
        let mut specs = vec![(self.site, self.site(migration)), ("worker", self.worker())];
        if let Some(Flaw::Program(_, Behaviour::CrashingLate)) = flaw {
            // So the release lasts longer than the rollout of the worker.
            specs[0].1.update.watch = Millis::from_secs(30);
        }
        specs.extend((self.api == Api::OwnService).then(|| ("api", self.server(8_001, &["/api"], "/api"))));
        specs.extend(self.database.map(|changes| ("db", self.database(changes))));
        specs.extend(self.has_job.then(|| ("report", self.job())));
        let draft = |(service, spec): (&str, ServiceSpec)| {
            let mut draft = ServiceDraft { behaviour: Behaviour::Healthy, spec };
            match flaw {
                Some(Flaw::Program(failing, behaviour)) if failing == service => draft.behave(behaviour),
                _ if ["worker", "db", "report"].contains(&service) => {}
                _ => draft.behave(random.pick(&[Behaviour::Healthy, Behaviour::Slow])),
            }
            (key(service), draft)
        };
        specs.into_iter().map(draft).collect()
    }

    fn site(&self, migration: Task) -> ServiceSpec {
        let publish = if self.site == "web" { 8_002 } else { 8_003 };
        let mut spec = match self.api {
            Api::BelowSite => self.server(publish, &["/"], "/ /api"),
            Api::RouteOfSite => self.server(publish, &PATHS, "/ /api"),
            Api::OwnService => self.server(publish, &["/"], "/"),
        };
        spec.update.strategy = self.strategy.clone();
        spec.depends_on.extend(self.database.map(|_| name("db")));
        if self.has_migration {
            let command = vec![migration.as_str().to_owned()];
            spec.template.pre_deploy = vec![PreDeploy { command, keep_entrypoint: false, timeout: None }];
            spec.template.main.env.insert(SCHEMA.to_owned(), EnvValue::Text(format!("1 {}", self.head())));
        }
        spec
    }

    fn server(&self, publish: u16, routed: &[&str], served: &str) -> ServiceSpec {
        let mut spec = self.service(self.program());
        spec.template.main.env.insert(SERVES.to_owned(), EnvValue::Text(served.to_owned()));
        listen(&mut spec, Some(publish));
        let site = Route { tls: Tls::Off, ..Route::new("shop.test".parse().expect("a host name")) };
        spec.routes = routed.iter().map(|path| Route { path: (*path).to_owned(), ..site.clone() }).collect();
        spec
    }

    fn worker(&self) -> ServiceSpec {
        let mut spec = self.service(self.program());
        spec.update.runs_alone = self.worker_runs_alone;
        spec.depends_on.extend(self.worker_follows_site.then(|| name(self.site)));
        spec
    }

    fn database(&self, changes: u32) -> ServiceSpec {
        let mut main = ContainerSpec::new(name("main"), ImageRef::named(format!("app:{}", 1 + changes)));
        if changes % 2 == 1 {
            main.env.insert(UPGRADES.to_owned(), EnvValue::Text(String::new()));
        }
        main.mounts.push(volumes::mount(&key("db")));
        let mut spec = ServiceSpec { replicas: 1, ..self.service(main) };
        listen(&mut spec, None);
        spec.placement.nodes.insert(Node::NAME_LABEL.to_owned(), "node-0".to_owned());
        spec.update.order = UpdateOrder::StopFirst;
        spec.update.max_surge = CountOrPercent::Count(0);
        spec.update.max_unavailable = CountOrPercent::Count(1);
        spec
    }

    fn job(&self) -> ServiceSpec {
        let main = ContainerSpec { command: Some(vec![Task::Quick.as_str().to_owned()]), ..self.program() };
        let job =
            JobSpec { trigger: Trigger::Schedule(Schedule::new("*/20 * * * * *")), ..JobSpec::default() };
        ServiceSpec { mode: Mode::Job(job), replicas: 0, ..ServiceSpec::new(ReplicaTemplate::new(main)) }
    }

    /// Has the defaults of a manifest, except for a shorter deadline.
    fn service(&self, main: ContainerSpec) -> ServiceSpec {
        let mut spec =
            ServiceSpec { replicas: self.replicas, ..ServiceSpec::new(ReplicaTemplate::new(main)) };
        spec.update.min_ready = Millis::from_secs(2);
        spec.update.watch = Millis::from_secs(10);
        spec.update.healthy_deadline = Millis::from_secs(15);
        spec.update.on_failure = self.on_failure;
        spec
    }

    /// Returns a container with the image of the last commit.
    fn program(&self) -> ContainerSpec {
        let mut main = ContainerSpec::new(name("main"), ImageRef::named(format!("app:{}", self.commits)));
        let used = ValueRef { kind: ValueSetKind::Secret, name: secret().name, key: None, content: None };
        main.env.insert(KEY.to_owned(), EnvValue::Template(TextTemplate(vec![TextPart::Value(used)])));
        main.env.insert(COMMIT.to_owned(), EnvValue::Text(self.head()));
        main
    }
}

/// Adds a port with a check.
fn listen(spec: &mut ServiceSpec, publish: Option<u16>) {
    spec.template.ports = vec![Port { publish, ..Port::new(name("http"), PORT) }];
    spec.update.min_ready = Millis::from_secs(1);
    spec.template.main.health.readiness = Some(Probe {
        action: ProbeAction::Http { port: ProbePort::Number(PORT), path: "/".to_owned() },
        interval: Millis(1_000),
        timeout: Millis(500),
        successes: 1,
        failures: 2,
    });
}
