//! A team deploys from CI. Each job has a new checkout with another owner, an empty builder, and only a token.
//!
//! `WHARF_SEED` repeats the commits of an earlier run of the long test.

use std::{fs, time::UNIX_EPOCH};

use tests::{Hosts, project::Project};

const PROJECT: &str = r#"
  web:
    <<: &app {build: app, restart: always, stop_grace_period: 0s, environment: [KEY], depends_on: [db]}
    command: /busybox sh -c '[ ! -e /bad-web ] && exec /busybox sleep 9999'
    x-wharf: {update: &quick {minReady: 2s, watch: 0s}, preDeploy: [{command: [/busybox, test, '!', -e, /bad-migration]}]}
  worker:
    <<: *app
    command: /busybox sh -c '[ ! -e /bad-worker ] && exec /busybox sleep 9999'
    x-wharf: {update: *quick}
  db:
    <<: *app
    build: db
    depends_on: []
    command: /busybox sh -c 'echo start >>/data/starts; exec /busybox sleep 9999'
    volumes: ['data:/data', './schema:/schema:ro']
    deploy: {replicas: '${HOSTS}', placement: {max_replicas_per_node: 1}}
volumes: {data: {}}
name: shop
x-wharf: {builds: reuse, variables: env}"#;

const PREPARE: &str = r#"
mkdir app db schema; echo table >schema/1.sql
for image in app db; do cp /bin/busybox $image; printf 'FROM scratch\nCOPY . /\n' >$image/Dockerfile; done
printf 'KEY=live-0123456789\nHOSTS=%s\n' $HOSTS | wharf secret set shop/env --variables --env-file -
wharf token create job --role ci --namespace shop >../token; git init -q"#;

/// Deploys the commit `$1`, and writes its output to `/srv/log-$1`.
const JOB: &str = r#"
exec >/srv/log-$1 2>&1
export HOME=$(mktemp -d -p /srv runner.XXXXXX) WHARF_TOKEN=$(cat /srv/token) DOCKER_HOST=unix:///srv/missing KEY=
export CONTAINERS_STORAGE_CONF=$HOME/storage.conf BUILDAH_ISOLATION=chroot
printf '[storage]\ndriver="vfs"\ngraphroot="%s/images"\nrunroot="%s/run"\n' $HOME $HOME >$CONTAINERS_STORAGE_CONF
git config --global safe.directory '*'; umask 0$(($1 % 2 * 2))2
git -c advice.detachedHead=false clone -q --branch c$1 /srv/shop $HOME/shop; cd $HOME/shop
echo $1 | tee db/.DS_Store >schema/.DS_Store; chown -R $((500 + $1)):20 .
exec wharf up -d --atomic --refuse-older"#;

#[derive(Clone, Copy, Debug)]
enum Course {
    Plain,
    /// The job is killed this many milliseconds after it has sent its release.
    Cancelled(u64),
    /// The job of the previous commit runs at the same time.
    Simultaneous,
    /// The job of the first commit runs afterwards.
    Late,
}

struct Team {
    hosts: Hosts,
    commits: u32,
    /// The commit that runs.
    live: u32,
}

impl Team {
    fn start(count: u8) -> Team {
        let mut team = Team { hosts: Hosts::start(count), commits: 0, live: 0 };
        team.hosts.host(1).sh("mkdir -p /srv/shop");
        fs::write(team.hosts.host(1).path("/srv/job"), JOB).expect("a file");
        team.shop().write(PROJECT);
        team.shop().ok(&format!("HOSTS={count}{PREPARE}"));
        team.push(None, Course::Plain);
        team
    }

    fn shop(&self) -> Project<'_> {
        Project(self.hosts.host(1))
    }

    fn commit(&mut self, bad: Option<&str>) -> u32 {
        self.commits += 1;
        let (number, bad) = (self.commits, bad.unwrap_or("nothing"));
        self.shop().ok(&format!(
            "rm -f app/bad-*; touch app/bad-{bad}; echo {number} >app/version; git add -A
            git -c user.name=a -c user.email=a@shop.test commit -qm {number}; git tag c{number}"
        ));
        number
    }

    /// Runs the jobs of these commits at once, and returns their exit codes.
    fn run(&self, commits: &[u32]) -> Vec<u8> {
        let shop = &self.shop();
        let job = |commit: u32| {
            let code = shop.ok(&format!("set +e; sh -e ../job {commit}; echo $?"));
            println!("job {commit}: exit code {code}{}", shop.ok(&format!("cat ../log-{commit}")));
            code.trim().parse().expect("an exit code")
        };
        std::thread::scope(|threads| {
            let jobs = Vec::from_iter(commits.iter().map(|commit| threads.spawn(move || job(*commit))));
            jobs.into_iter().map(|job| job.join().expect("a job")).collect()
        })
    }

    /// Deploys a new commit, of which the part `bad` fails.
    fn push(&mut self, bad: Option<&str>, course: Course) {
        let rival = matches!(course, Course::Simultaneous).then(|| self.commit(None));
        let commit = self.commit(bad);
        println!("commit {commit}: {course:?}, bad: {bad:?}");
        if let Course::Cancelled(ms) = course {
            let job = self.shop().ok(&format!("sh -e ../job {commit} >/dev/null 2>&1 & echo $!"));
            self.shop().wait_for(&format!("cat ../log-{commit}"), "watching release");
            self.shop().ok(&format!("sleep {ms}e-3; kill -9 {} || true", job.trim()));
            self.shop()
                .wait_for("wharf rollout history | grep -E 'running|taking-back' || echo ended", "ended");
        } else {
            let codes = self.run(&Vec::from_iter([commit].into_iter().chain(rival)));
            assert_eq!(codes[0], if bad.is_some() { 3 } else { 0 });
            match codes.get(1) {
                Some(0) => self.live = commit - 1,
                Some(code) => assert_eq!(*code, 7),
                None => {}
            }
        }
        self.live = if bad.is_some() { self.live } else { commit };
        if matches!(course, Course::Late) && self.live > 1 {
            assert_eq!(self.run(&[1]), [7]);
        }
        self.check();
    }

    fn check(&self) {
        let shop = self.shop();
        for service in ["web", "worker"] {
            let seen =
                shop.ok(&format!("wharf exec {service} -- /busybox sh -c 'read v </version; echo $v $KEY'"));
            assert_eq!(seen, format!("{} live-0123456789\n", self.live), "{service}");
        }
        // The first host is never off.
        assert_eq!(shop.ok("find /var/lib/wharf -xdev -name starts | xargs cat"), "start\n");
        shop.ok("rm -rf ../runner.*; ! grep live-0123456789 ../log-*");
    }
}

#[test]
fn the_cluster_finishes_a_cancelled_release_and_new_runners_restart_no_database() {
    let mut team = Team::start(1);
    team.push(Some("worker"), Course::Cancelled(0));
    team.push(None, Course::Late);
    let shop = team.shop();
    shop.says("cat ../log-3; wharf rollout history", 0, &["db reuses the image", "taken-back", "succeeded"]);
    shop.says("echo 4 >app/version; wharf diff --exit-code -f .", 8, &["sources have changed"]);
    shop.says("wharf compose up -d", 0, &["sources of web differ", "--build"]);
    shop.says("wharf secret rm env", 1, &["web"]);
    shop.says("echo 1 | wharf secret set env --key NEW", 0, &["at its next deploy"]);
    shop.says("echo A=1 | wharf secret set other --variables", 0, &["shop/other created"]);
    shop.says("KEY=own wharf up --dry-run", 0, &["the shell overrides KEY", "(to be built)", "dry run"]);
    shop.says("wharf compose config", 0, &["***"]);
    assert!(!shop.ok("wharf compose config; wharf convert; wharf diff -f . -o json").contains("live-0"));
    shop.says("echo KEY=old >.env; wharf up -d", 2, &["differs from the secret shop/env in KEY"]);
    // The first release has created the database.
    let first =
        "rm .env; wharf rollout undo --release=$(wharf rollout history -o name | sort -n | head -n 1)";
    shop.says(first, 1, &["only the last release", "wharf rollout undo shop/web --to 1"]);
    shop.ok("wharf rollout undo --release --wait");
    shop.says("wharf rollout undo --release", 1, &["was taken back already"]);
    team.live = 1;
    team.check();
    let shop = team.shop();
    let renamed = "sed -i 's/^  worker:/  jobs:/' compose.yaml; wharf up -d --remove-orphans";
    shop.says(&format!("{renamed}; wharf rollout undo --release"), 1, &["cannot bring back shop/worker"]);
    team.hosts.end();
}

/// Runs `$DURING` while Buildah builds, as a colleague or another job would.
const SLOW_BUILDER: &str = r#"mkdir ../bin; cat >../bin/buildah <<END
#!/bin/sh
[ "\$1" != build ] || { echo "\$*"; during=\$DURING; DURING= sh -ec "\$during"; }
exec $(command -v buildah) "\$@"
END
printf '#!/bin/sh\nexit 1\n' | tee ../bin/docker >../bin/podman; chmod +x ../bin/*"#;

#[test]
fn a_job_hides_its_variables_and_notices_what_others_do_during_its_build() {
    let mut team = Team::start(1);
    team.shop().ok(SLOW_BUILDER);
    team.shop().ok("sed -i 's/build: app,/build: {context: app, args: [KEY]},/' compose.yaml");
    let job = |commit: u32, during: &str| {
        format!(
            "export PATH=/srv/bin:$PATH DURING='{during}'; trap 'cat ../log-{commit}' EXIT; sh -e ../job {commit}"
        )
    };
    let commit = team.commit(None);
    team.shop().says(
        &job(commit, "echo 1 | wharf secret set shop/env --key NEW"),
        1,
        &["KEY=***", "has changed since"],
    );
    team.check();
    let commit = team.commit(None);
    team.shop().says(&job(commit, "sed s/log-/twin-/ /srv/job | sh -es 3"), 0, &["web unchanged"]);
    team.live = commit;
    team.check();
    team.hosts.end();
}

#[test]
fn a_manifest_takes_all_keys_of_secrets_which_only_for_variables_the_role_ci_can_read() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.ok(r"printf 'A=1\nB=1\nC=1\n' | wharf secret set shop/private --env-file -
        echo B=2 | wharf secret set shop/env --variables --env-file -
        echo '{apiVersion: wharf/v1, kind: Service, metadata: {name: web}, spec: {image: box:1, stopGrace: 0s,
            command: [sleep, 1h], env: {C: own}, envFrom: [{secret: private}, {secret: env}]}}' |
            wharf apply -n shop --wait -f -");
    assert_eq!(shop.ok("wharf exec shop/web -- sh -c 'echo $A $B $C'"), "1 2 own\n");
    for (role, secret, code) in [("ci", "env", 0), ("ci", "private", 1), ("viewer", "env", 1)] {
        let token = shop.ok(&format!("wharf token create {role}-{secret} --role {role} -n shop"));
        let login = format!("export WHARF_TOKEN={}", token.trim());
        shop.says(&format!("{login}; wharf secret get shop/{secret} B"), code, &[]);
        shop.says(
            &format!("{login}; ! echo D=1 | wharf secret set shop/private --variables --env-file -"),
            0,
            &[],
        );
    }
    shop.wait_for("grep '\"token\":\"ci-env' /var/lib/wharf/server/audit.log", "shop/env");
    hosts.end();
}

#[test]
#[ignore = "long"]
fn thirty_commits_leave_web_and_worker_on_one_commit() {
    let seed = std::env::var("WHARF_SEED").map(|seed| seed.parse().expect("a number"));
    let mut state: u64 = seed.unwrap_or_else(|_| UNIX_EPOCH.elapsed().expect("a time").as_secs());
    println!("WHARF_SEED={state}");
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % limit
    };
    let mut team = Team::start(3);
    while team.commits < 30 {
        let off = [2, 3].get(below(10)).copied();
        if let Some(host) = off {
            println!("host {host} is off");
            team.hosts.host(host).lose_power();
            team.shop().wait_for("wharf get nodes", "down");
        }
        let cancelled = Course::Cancelled(below(6_000) as u64);
        let course = [Course::Plain, Course::Plain, cancelled, Course::Simultaneous, Course::Late][below(5)];
        team.push(["web", "worker", "migration"].get(below(8)).copied(), course);
        if let Some(host) = off {
            team.hosts.host(host).boot();
            team.hosts.wait_until_up();
        }
    }
    team.hosts.end();
}
