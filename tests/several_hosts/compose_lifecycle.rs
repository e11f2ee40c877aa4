//! Compose containers keep their files over crashes, losses of power, and Docker's commands that stop and start them.

use tests::{hosts::Hosts, project::Project};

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
        trap 'note hup' HUP; trap 'note end; exit 0' TERM; trap 'exit 3' USR1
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
    shop.ok("wharf compose unpause db; wharf compose kill -s USR1 db; wharf compose kill web");
    shop.wait_for(STATES, "stopped stopped");
    shop.wait_for("wharf get services db", "stopped");
    // The changed service is replaced without starting first.
    order("V=2 wharf up -d", "start-db start-web");
    assert_eq!(shop.ok(&own("web")), "start.\n");
    shop.says(&own("db"), 0, &["hup start."]);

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
