//! Compose containers keep their files over crashes, losses of power, and Docker's commands that stop and start them.

use tests::{host::Host, hosts::Hosts, project::Project};

/// `db` and `web` note their starts, signals and ends in a file of their own, and in one that shows the order.
const SERVICES: &str = r#"
  db: &noting
    image: box:1
    restart: always
    environment: {NAME: db}
    volumes: [/srv/log:/log]
    healthcheck: {test: "true", interval: 200ms}
    command:
      - sh
      - -c
      - |
        note() { echo $$1 >>/own; echo $$1-$$NAME >>/log/order; busybox sync; }
        trap 'note hup' HUP; trap 'note end; exit 0' TERM; trap 'exit 3' USR1 INT
        note start; while ! rm /crash 2>/dev/null; do sleep 0.1; done; exit 1
  web:
    <<: *noting
    environment: {NAME: web, VERSION: "${V:-1}"}
    depends_on: {db: {condition: service_healthy, restart: true}}
  task: {image: 'box:1', restart: 'no', volumes: [/srv/log:/log], command: sh -c 'echo x >>/own; wc -l </own >/log/runs'}"#;

const STATES: &str = "wharf ps db web -o 'jsonpath={[*].state}'";

#[test]
fn compose_stops_and_starts_the_same_containers_in_order() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(SERVICES);
    let order = |script: &str, expected: &str| {
        shop.ok(&format!(": >/srv/log/order; {script}"));
        shop.wait_for("echo $(cat /srv/log/order).", &format!("{expected}."));
    };
    let own = |service: &str| format!("echo $(wharf exec {service} -- cat /own).");
    shop.ok("mkdir /srv/log; wharf up -d");

    order("wharf compose stop", "end-web end-db");
    shop.says(STATES, 0, &["stopped stopped"]);
    shop.says("wharf status", 0, &[]);
    order("cd /; wharf compose -p shop start web", "start-db start-web");
    order("wharf compose restart db", "end-db start-db end-web start-web");
    order("wharf compose kill -s HUP db", "hup-db");
    shop.says(&own("db"), 0, &["start end start end start hup."]);

    shop.ok("wharf compose pause db");
    shop.says("wharf compose start db", 1, &["is paused"]);
    shop.says(STATES, 0, &["paused running"]);
    // A reload that fails is a crash.
    order("wharf compose unpause db; wharf compose kill -s USR1 db", "start-db");
    shop.wait_for(STATES, "running running");
    shop.ok("wharf compose kill -s INT db; wharf compose kill web");
    shop.wait_for(STATES, "stopped stopped");
    shop.wait_for("wharf get services db", "stopped");
    // The changed service is replaced without starting first.
    order("V=2 wharf up -d", "start-db start-web");
    assert_eq!(shop.ok(&own("web")), "start.\n");
    shop.says(&own("db"), 0, &["hup start start."]);

    shop.ok("wharf compose start task");
    shop.wait_for("cat /srv/log/runs", "2");
}

#[test]
fn compose_containers_keep_their_files_and_stops_over_a_crash_and_reboots() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    // The containers start as those of an earlier release did. The next deploy replaces none.
    shop.write(
        &SERVICES.replace("restart: always", "restart: always\n    x-wharf: {containerFiles: discard}"),
    );
    shop.ok("mkdir /srv/log; wharf up -d; wharf exec db -- busybox chown 1000 /own");
    shop.write(SERVICES);
    shop.ok("wharf up -d; wharf compose stop web; wharf exec db -- busybox touch /crash");
    let own = "echo $(wharf exec db -- sh -c 'busybox sync; busybox stat -c %u /own; cat /own').";
    shop.wait_for(own, "1000 start start.");

    hosts.host(1).lose_power();
    hosts.host(1).boot();
    shop.wait_for(own, "1000 start start start.");
    hosts.host(1).shut_down();
    hosts.host(1).boot();
    shop.wait_for(own, "1000 start start start end start.");
    shop.wait_for(STATES, "running stopped");
    shop.ok("wharf compose start web");
    shop.wait_for("echo $(wharf exec web -- cat /own)", "start end start");
}

#[test]
fn compose_containers_get_substitutes_during_a_slow_reboot_and_return_with_their_files() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    // With its name and without ports, `worker` is updated with stop-first.
    shop.write(
        "
  web: {<<: *idle, command: busybox httpd -f -p 80 -h /etc, init: true, ports: ['8080:80']}
  worker: {<<: *idle, container_name: worker}",
    );
    shop.ok("for n in 1 2; do wharf node cordon host-$n; done; wharf compose up -d");
    shop.ok("for n in 1 2; do wharf node uncordon host-$n; done");
    let in_both = |script: &str| {
        format!("echo $(for it in web worker; do wharf compose exec $it sh -c '{script}'; done)")
    };
    shop.ok(&in_both("echo kept >/etc/own; busybox sync"));
    let own = in_both("cat /etc/own 2>/dev/null || echo new");

    for switch_off in [Host::shut_down, Host::lose_power] {
        switch_off(hosts.host(3));
        shop.wait_for(&own, "new new");
        shop.ok("wharf compose up -d --wait; wharf compose logs; curl -fsS http://10.77.0.11:8080/hosts");
        assert_eq!(shop.ok("wharf compose ps | grep -c Up"), "2\n");
        hosts.host(3).boot();
        shop.wait_for(
            "echo $(wharf ps web worker -o 'jsonpath={[*].node}') | sed 's/.*/<&>/'",
            "<host-3 host-3>",
        );
        assert_eq!(shop.ok(&own), "kept kept\n");
        assert_eq!(shop.ok("curl -fsS http://10.77.0.11:8080/own"), "kept\n");
    }
}

#[test]
fn hooks_run_around_starts_and_stops_and_their_failures_fail_the_command() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        r#"
  db:
    <<: *idle
    user: "1000"
    environment: {V: "${V:-1}"}
    volumes: [/srv/log:/log, data:/data]
    post_start:
      - command: [sh, -c, 'echo started-$$V-$$WORD >>order; ! test -e broken']
        user: root
        working_dir: /log
        environment: {WORD: "${WORD}"}
    pre_stop: [{command: [sh, -c, 'echo stopping-$$V >>/log/order; ! test -e /log/full'], user: root}]
volumes: {data: }"#,
    );
    let order =
        |script: &str| shop.ok(&format!(": >/srv/log/order; {script} >&2; echo $(cat /srv/log/order)"));
    shop.ok("mkdir /srv/log; echo WORD=secret >.env");
    assert_eq!(order("wharf compose up -d"), "started-1-secret\n");
    assert!(!shop.ok("wharf compose up -d 2>&1").contains("are ignored"));
    assert_eq!(order("wharf compose restart"), "stopping-1 started-1-secret\n");
    assert_eq!(order("V=2 wharf compose up -d"), "stopping-1 started-2-secret\n");
    assert_eq!(order("wharf compose kill"), "\n");

    let failure = "postStart command 1 failed: exit code 1";
    shop.says("touch /srv/log/broken; wharf compose start", 1, &[failure]);
    shop.says("V=3 wharf compose up -d --no-atomic", 3, &["rolled back to revision 2", failure]);
    shop.ok("mv /srv/log/broken /srv/log/full");
    shop.says("wharf compose down -v", 1, &["preStop command 1 failed", "nothing was deleted"]);
    shop.wait_for("wharf compose ps --services; wharf compose volumes -q", "db\nshop/data");
    shop.ok("wharf compose kill; wharf compose down -v");
}
