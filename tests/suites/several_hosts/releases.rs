//! Bad releases of Compose projects with default settings, as a client sees them.

use tests::{Hosts, hosts::FIRST_SERVER, project::Project};

/// A site that answers with `$STATUS` and `$V` after `$DELAY` seconds, and listens `$BOOT` seconds after its start.
const SITE: &str = r#"
  web:
    <<: *idle
    command: sh -c 'sleep ${BOOT:-0}; exec httpd -f -p 3000 -h /www'
    configs: [{source: page, target: /www/cgi-bin/page, mode: 0555}]
    x-wharf: {routes: [{host: shop.localhost, port: "${PORT:-3000}", tls: none}], update: {healthyDeadline: 20s}}
  worker: {<<: *idle, environment: [V], scale: "${WORKERS:-1}"}
configs:
  page:
    content: |
      #!/bin/sh
      sleep ${DELAY:-0}
      printf "HTTP/1.0 $$(cat /status || echo ${STATUS:-200}) X\r\n\r\nv${V:-1}\n""#;

const PAGE: &str = "curl -s -w '%{http_code}' http://shop.localhost/cgi-bin/page";

#[test]
fn a_release_with_errors_is_taken_back_as_a_whole_and_later_errors_are_a_problem() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(SITE);
    shop.ok(&format!("V=1 wharf up -d; while sleep 1; do {PAGE} || true; done >../answers 2>&1 &"));
    shop.wait_for("sed -n 5p ../answers", "v1");
    let (bad, state) = (
        "V=2 STATUS=500 WORKERS=2 wharf up -d --no-atomic",
        "wharf exec worker.1 -- sh -c set; wharf get services",
    );
    shop.says(bad, 3, &["too many 5xx responses", "wharf rollout undo"]);
    shop.says(&format!("{PAGE}; {state}"), 0, &["v1\n200", "V='2'", "2/2"]);
    shop.says("wharf describe config page", 0, &["echo 200", "rolled back"]);
    // CI tries again, and then runs the printed command.
    shop.ok(&format!("$({bad} 2>&1 | sed -n 's/^to take back.*: //p') --wait; V=1 wharf diff -f ."));
    shop.says(&format!("{bad} --atomic"), 3, &["has failed, and was taken back"]);
    shop.says(&format!("V=1 wharf diff -f .; {state}; {PAGE}"), 0, &["V='1'", "v1\n200"]);
    shop.wait_for("wharf status -n shop", "nothing needs attention");

    let tested = shop.ok("V=3 wharf up -d 2>&1");
    assert!(!tested.contains("no visitor has tested"), "{tested}");
    // These answers outweigh the errors of the bad releases.
    shop.wait_for("grep v3 ../answers | sed -n 12p", "v3");
    shop.ok("wharf exec web -- sh -c 'echo 500 >/status'");
    shop.wait_for("wharf status", "% of the requests to shop/web");
    shop.says("wharf status", 13, &["undo shop/web --release=", "` takes back"]);
    shop.says("V=3 wharf up -d", 0, &["still fails", "% of the requests to shop/web"]);
    shop.ok("wharf exec web -- busybox rm /status");
    shop.wait_for("wharf status -n shop", "nothing needs attention");

    shop.says("V=3 PORT=8080 wharf up -d --atomic", 3, &["no connections at port 8080"]);
    shop.wait_for(PAGE, "v3\n200");
    hosts.end();
}

#[test]
fn an_untested_release_an_undo_after_a_rollback_and_a_site_without_replicas_are_pointed_out() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(SITE);
    shop.says("V=1 wharf up -d web; V=2 wharf up -d web", 0, &["no visitor has tested revision 2"]);
    let scaled = shop.ok("exec 2>&1; wharf scale web 2 --wait; V=2 wharf up -d web");
    assert!(!scaled.contains("no visitor has tested"), "{scaled}");
    shop.says("V=2 BOOT='0;exit 1' wharf up -d web", 3, &[]);
    let warning = ["revision 3 had already been rolled back", "wharf rollout undo shop/web --to 2"];
    shop.says(&format!("wharf rollout undo web --wait; {PAGE}"), 0, &[warning[0], warning[1], "v1\n200"]);
    shop.says(&format!("{} --wait; {PAGE}", warning[1]), 0, &["v2\n200"]);

    shop.ok("wharf scale web 0 --wait");
    shop.says(
        &format!("{PAGE}; wharf status -n shop"),
        12,
        &["503", "shop/web is scaled to 0", "wharf scale shop/web 1"],
    );
    shop.says(&format!("wharf scale shop/web 1 --wait; wharf status -n shop; {PAGE}"), 0, &["v2\n200"]);

    for (version, stages) in
        [(4, "steps: [{traffic: 10%, pause: manual}]"), (5, "blueGreen: {pause: manual}")]
    {
        shop.write(&SITE.replace("20s", &format!("20s, {stages}")));
        shop.says(&format!("V={version} wharf up -d web"), 10, &[]);
        shop.says("wharf rollout promote web --wait", 0, &["no visitor has tested revision"]);
    }
    hosts.end();
}

#[test]
fn a_release_that_hangs_is_rolled_back_although_clients_give_up_early() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(SITE);
    shop.ok(&format!("wharf up -d; while sleep 1; do {PAGE} -m 2 & done >../answers 2>&1 &"));
    shop.wait_for("sed -n 5p ../answers", "v1");
    shop.says("V=2 DELAY=99 wharf up -d", 3, &["too many 5xx responses"]);
    shop.wait_for(&format!("{PAGE} -m 2"), "v1\n200");
    hosts.end();
}

#[test]
fn requests_wait_for_a_program_with_a_volume_that_takes_35_seconds_to_listen() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(&SITE.replace("20s}}", "5m}}\n    volumes: [/data]"));
    shop.ok(&format!("wharf up -d web; while sleep 1; do {PAGE} || true; echo; done >../answers 2>&1 &"));
    shop.wait_for("cat ../answers", "v1");
    shop.ok("V=2 BOOT=35 wharf up -d web");
    shop.wait_for("cat ../answers", "v2");
    assert_eq!(shop.ok("sort -u ../answers"), "200\nv1\nv2\n");
    hosts.end();
}

#[test]
fn no_call_by_name_is_lost_although_the_program_starts_slowly_and_stops_at_once() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(&SITE.replace("environment: [V], ", ""));
    let calls = "while :; do wget -qO- --post-data x http://web:3000/cgi-bin/page || echo lost; done";
    shop.ok(&format!("DELAY=2 wharf up -d; wharf exec worker -- sh -c '{calls}' >../calls 2>../errors &"));
    for version in 2..=3 {
        shop.ok(&format!("V={version} BOOT=4 DELAY=2 wharf up -d"));
        shop.wait_for("cat ../calls", &format!("v{version}"));
    }
    assert_eq!(shop.ok("sort -u ../calls"), "v1\nv2\nv3\n");
    hosts.end();
}

#[test]
fn taking_back_a_release_downgrades_no_data_unasked_and_repeats_no_job() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    let services = r"
  db: {<<: *idle, image: '${IMAGE:-box}:1', command: sh -c 'echo >>/data/starts.db; exec sleep 9999', volumes: ['data:/data']}
  migrate: {image: 'box:1', command: 'echo ${V:-1}'}
  web:
    <<: *idle
    depends_on: {migrate: {condition: service_completed_successfully}}
    healthcheck: {test: 'test ${V:-1} = 1', interval: 2s}
    x-wharf: {update: {healthyDeadline: 11s}}
volumes: {data: {}}";
    shop.write(services);
    shop.ok("wharf up -d");
    shop.write(&format!("\n  extra: *idle{services}"));
    shop.says("V=2 IMAGE=db wharf up -d --atomic", 3, &["not ready within 11s", "shop/db keeps revision 2"]);
    shop.says("wharf get services extra", 1, &[]);
    shop.says("wharf rollout undo db --release=1", 2, &["its last one is"]);
    shop.says("wharf rollout undo db --release", 1, &["older image of shop/db", "--downgrade=shop/db"]);
    shop.says("wharf rollout undo db --release --downgrade", 0, &["shop/db returns to revision 1"]);
    shop.write(services);
    shop.ok("wharf diff -f . --prune");
    assert_eq!(shop.ok("wharf get runs migrate --no-headers | wc -l"), "2\n");
    hosts.end();
}

#[test]
fn a_release_that_allows_downgrades_itself_returns_to_the_older_image() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    let services = r"
  db: {<<: *idle, command: sh -c 'echo >>/data/starts.db; exec sleep 9999', volumes: ['data:/data']}
volumes: {data: {}}";
    shop.write(services);
    shop.ok("wharf up -d");
    let crashing = services.replace("exec sleep 9999'", "exit 1', image: 'db:1', restart: always");
    shop.write(&crashing.replace("data: {}", "data: {x-wharf: {allowDowngrade: true}}"));
    shop.says("wharf up -d", 3, &["was taken back"]);
    shop.ok("wharf exec db -- cat /data/starts.db");
    hosts.end();
}

#[test]
fn a_slow_upgrade_outlasts_its_deadlines_and_further_deploys_and_then_serves() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        r"
  db:
    <<: *idle
    command: sh -c 'echo ${V:-1} >>/data/starts.db; exec sleep 9999'
    volumes: ['data:/data']
    healthcheck: {test: 'test ${V:-1} = 1 -o -e /data/upgraded', interval: 1s}
    x-wharf: {update: {healthyDeadline: '${DEADLINE:-300}s', progressDeadline: '${PROGRESS:-600}s'}}
  web: {<<: *idle, environment: [V], depends_on: {db: {condition: service_healthy}}}
volumes: {data: {}}",
    );
    shop.ok("wharf up -d");
    let upgrade = "V=2 DEADLINE=4 PROGRESS=8 wharf up -d";
    shop.says(&format!("{upgrade} --atomic"), 4, &["probe fails", "is late", "shop/web runs revision 1"]);
    shop.says(&format!("{upgrade} --timeout 3s"), 5, &["may be upgrading its data"]);
    shop.ok("wharf exec db -- sh -c 'echo >/data/upgraded'; wharf rollout status web --wait");
    shop.says("wharf exec web -- sh -c set", 0, &["V='2'"]);
    assert_eq!(shop.ok("wharf exec db -- cat /data/starts.db"), "1\n2\n");
    hosts.end();
}

#[test]
fn a_dependency_that_exits_fails_a_deploy_at_once_unless_it_is_optional() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        r"
  db: {image: 'box:1', command: sh -c 'exit 1', healthcheck: {test: 'true'}}
  web: {<<: *idle, depends_on: {db: {condition: service_healthy, required: '${REQUIRED:-false}'}}}",
    );
    shop.says("REQUIRED=true wharf compose up -d --wait-timeout 120", 4, &["exited 1"]);
    shop.says("wharf compose up -d", 0, &["shop/db is an optional dependency", "shop/web runs"]);
    shop.ok("wharf compose stop; wharf compose start; wharf exec web -- sh -c :");
    hosts.end();
}

#[test]
fn hosts_whose_replicas_do_not_reach_each_other_are_avoided_and_named() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "\n  web: {<<: *idle, command: busybox httpd -f -h /etc, ports: ['8080:80'], deploy: {mode: global}}",
    );
    shop.ok("wharf up -d");
    // Pings still arrive.
    let chain = "type filter hook postrouting priority 0; oifname wharf0 fib saddr type != local drop";
    hosts.host(2).sh(&format!("nft 'table ip fault {{ chain fault {{ {chain}; }}; }}'"));
    shop.wait_for("wharf status", "between host-2 (10.77.0.12) and host-1 (10.77.0.11); open UDP port 7480");
    shop.ok("for try in 1 2 3 4; do curl -fsm 5 http://10.77.0.11:8080/hostname; done");
    hosts.host(2).sh("nft delete table ip fault");
    shop.wait_for("wharf status -n shop", "nothing needs attention");
    hosts.end();
}

#[test]
fn a_release_after_the_backup_of_a_restored_state_serves_on_all_hosts() {
    let hosts = Hosts::start(2);
    let (first, shop) = (hosts.host(1), Project::on(hosts.host(1)));
    let all_serve = |page: &str| {
        for host in hosts.all() {
            hosts.host(host).sh("mkdir -p /srv/shop");
            Project(hosts.host(host)).wait_for(PAGE, page);
        }
    };
    shop.write(SITE);
    shop.ok("V=1 wharf up -d web; wharf cluster backup ../state --backup-key ../key");
    // The backup knows neither the port nor the guard.
    let guarded =
        "routes: [{host: shop.localhost, path: /admin, port: 8000, tls: none, allowFrom: [192.0.2.0/24]}, ";
    shop.write(&SITE.replace("3000", "8000").replace("routes: [", guarded));
    shop.ok("V=2 wharf up -d web");
    // The second time, the node still has to know that its replica is newer.
    for _ in 0..2 {
        first.stop("server");
        first.sh("rm -r /var/lib/wharf/server");
        shop.ok(&format!("wharf cluster restore ../state --backup-key ../key --advertise {FIRST_SERVER}"));
        first.start("server");
        hosts.wait_until_up();
        shop.wait_for("wharf status", "was deployed after the backup");
        shop.wait_for("wharf get services", "1/1");
        all_serve("v2\n200");
        shop.wait_for(&PAGE.replace("cgi-bin/page", "admin"), "403");
    }
    shop.ok("V=3 wharf up -d web");
    all_serve("v3\n200");
    shop.wait_for("wharf status -n shop", "nothing needs attention");
    hosts.end();
}

#[test]
fn a_release_without_room_beside_its_predecessor_continues_with_stop_first() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    let deploy = "deploy: {resources: {reservations: {memory: $MEMORY}}, update_config: {order: $ORDER}}";
    shop.write(&SITE.replacen("command:", &format!("{deploy}\n    command:"), 1));
    shop.ok(r#"awk '/MemTotal/ { print "MEMORY=" int($2 * 0.6 / 1024) "M" }' /proc/meminfo >.env"#);
    shop.ok("V=1 ORDER=start-first wharf up -d web");
    shop.says("V=2 ORDER=start-first wharf up -d web", 3, &["`order` to `stop-first`"]);
    shop.says(&format!("{PAGE}; V=2 ORDER=stop-first wharf up -d web; {PAGE}"), 0, &["v1\n200", "v2\n200"]);
    hosts.end();
}
