//! Small stand-ins for the habits of real programs. The scenario `programs` has the programs themselves.

use std::fs;

use tests::{Hosts, project::Project};

/// Lets a service run the host's Python and bash with the files of `./app`.
const TOOLS: &str = "<<: *brief, stop_grace_period: 2m, environment: {PATH: '/usr/bin:/bin'}, \
    volumes: ['/usr:/usr:ro', '/usr/lib:/lib:ro', '/usr/lib64:/lib64:ro', './app:/app:ro']";

/// Takes SIGTERM without a handler, as MySQL and MongoDB do.
const WAITS_FOR_SIGNAL: &str = "import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM]); print('ready', flush=True)
signal.sigwait([signal.SIGTERM]); print('saved')";

/// Dies at a second SIGTERM, as Node does with `process.once`.
const HANDLES_ONCE: &str = "import signal, time
signal.signal(signal.SIGTERM, lambda *_: signal.signal(signal.SIGTERM, signal.SIG_DFL)); print('ready', flush=True)
while signal.getsignal(signal.SIGTERM) != signal.SIG_DFL: time.sleep(0.01)
time.sleep(2); print('saved')";

const VISIT: &str = "curl -s -o /dev/null -w '%{http_code}\\n' -H 'Host: shop.test' 127.0.0.1/cgi-bin/page";

/// Answers 503 until /loaded exists.
const PAGE: &str = "#!/bin/sh\n[ -e /loaded ] && code=200; printf \"HTTP/1.0 ${code:-503} X\\r\\n\\r\\n\"";

fn project<'a>(hosts: &'a Hosts, files: &[(&str, &str)]) -> Project<'a> {
    let shop = Project::on(hosts.host(1));
    shop.ok("mkdir -p app/cgi-bin");
    for (name, text) in files {
        fs::write(hosts.host(1).path(&format!("/srv/shop/app/{name}")), text).expect("a file");
    }
    shop.ok("chmod -R +x app");
    shop
}

#[test]
fn each_program_gets_one_stop_signal_and_the_time_to_save() {
    let forward = "pid=$!; trap 'sleep 0.2; kill $pid; wait $pid; exit' TERM; wait";
    let scripts = [
        ("waits", "exec python3 /app/waits.py".to_owned()),
        ("behind", "python3 /app/once.py; echo next".to_owned()),
        ("trapped", "trap exit TERM; python3 /app/once.py; echo next".to_owned()),
        ("forwarded", format!("python3 /app/once.py & {forward}")),
        ("with-jobs", format!("set -m; python3 /app/once.py & {forward}")),
        ("with-input", format!("python3 /app/once.py <&0 & {forward}")),
        ("waits-again", "python3 /app/once.py <&0 & pid=$!; trap 'kill $pid' TERM; wait; wait".to_owned()),
    ];
    let files = scripts.iter().map(|(name, text)| (*name, text.as_str()));
    let hosts = Hosts::start(1);
    let shop = project(
        &hosts,
        &Vec::from_iter(files.chain([("waits.py", WAITS_FOR_SIGNAL), ("once.py", HANDLES_ONCE)])),
    );
    let service =
        |(name, _): &(&str, String)| format!("\n  {name}: {{{TOOLS}, command: [bash, /app/{name}]}}");
    shop.write(&String::from_iter(scripts.iter().map(service)));
    shop.ok("wharf up -d");
    shop.wait_for("wharf compose logs | grep -c ready", &scripts.len().to_string());
    shop.ok("wharf compose stop");
    for (name, _) in &scripts {
        assert_eq!(
            shop.ok(&format!("wharf logs {name} | grep -oE 'ready|saved|next' | xargs")),
            "ready saved\n",
            "{name}"
        );
    }
    hosts.end();
}

#[test]
fn a_stop_lets_the_first_initialization_finish() {
    let entrypoint =
        "echo initializing; sh -c 'until [ -e /gate/open ]; do sleep 0.1; done' && echo initialized
        exec sh -c 'trap \"echo clean; exit\" TERM; while :; do sleep 0.1; done'";
    let hosts = Hosts::start(1);
    let shop = project(&hosts, &[("entrypoint", entrypoint)]);
    shop.write(
        "\n  db: {<<: *brief, image: 'db:1', stop_grace_period: 2m, command: sh /app/entrypoint, \
         volumes: ['./app:/app:ro', '/srv/gate:/gate:ro']}",
    );
    shop.ok("mkdir /srv/gate; wharf up -d");
    shop.wait_for("wharf logs db", "initializing");
    shop.ok("wharf compose stop >/dev/null 2>&1 &");
    shop.wait_for("find /run/wharf -name stop", "/stop");
    shop.ok("touch /srv/gate/open");
    shop.wait_for("wharf logs db | grep -oE 'initialized|clean' | xargs", "initialized clean");
    hosts.end();
}

#[test]
fn commands_name_a_killed_program_with_the_setting_that_helps() {
    let hosts = Hosts::start(1);
    let shop = project(&hosts, &[]);
    shop.write(
        "
  deaf: {<<: *brief, stop_grace_period: 5s}
  slow: {<<: *brief, stop_grace_period: 5s, command: sh -c 'trap \"sleep 999\" TERM; echo ready; sleep 999 & wait'}",
    );
    let warnings =
        ["deaf.1 was killed after", "`init: true`", "slow.1 was killed, because", "`stop_grace_period`"];
    for (count, command) in [("1", "wharf compose stop"), ("2", "wharf down")] {
        shop.ok("wharf up -d");
        shop.wait_for("wharf logs slow | grep -c ready", count);
        shop.says(command, 0, &warnings);
    }
    hosts.end();
}

#[test]
fn the_main_program_adopts_nothing_from_commands_checks_hooks_or_a_restart_of_the_agent() {
    let hosts = Hosts::start(1);
    let shop = project(&hosts, &[]);
    // `sleep` reaps nothing, so all children that it adopts stay visible.
    shop.write(
        "
  db:
    <<: *brief
    post_start: [{command: [sh, -c, '(exit 2) &']}]
    healthcheck: {test: '[ ! -e /slow ] || sleep 77 | cat', interval: 1s, timeout: 1s, retries: 99}",
    );
    shop.ok("wharf up -d");
    let (pipeline, count) =
        ("wharf exec db -- sh -c 'sleep 88 | cat' >/dev/null 2>&1 </dev/null &", "pgrep -cxf 'sleep 88'");
    let client = shop.ok(&format!("{pipeline} echo $!"));
    shop.wait_for(count, "1");
    shop.ok(&format!("kill {client}"));
    shop.wait_for(count, "0");

    shop.ok("wharf exec db -- busybox touch /slow");
    shop.wait_for("pgrep -xf 'sleep 77' >/tmp/check && echo runs", "runs");
    shop.wait_for("[ -e /proc/$(head -n 1 /tmp/check) ] || echo killed", "killed");

    shop.ok(pipeline);
    shop.wait_for(count, "1");
    hosts.host(1).stop("agent");
    shop.wait_for(count, "0");
    hosts.host(1).start("agent");
    assert_eq!(shop.ok("first=$(pgrep -xf 'sleep 9999'); cat /proc/$first/task/$first/children"), "");
    hosts.end();
}

#[test]
fn requests_wait_for_a_port_that_opens_after_another_one() {
    let start = "busybox touch /loaded; httpd -p 2222 -h /app; sleep 3; exec httpd -f -p 8080 -h /app";
    let hosts = Hosts::start(1);
    let shop = project(&hosts, &[("start", start), ("cgi-bin/page", PAGE)]);
    shop.write(
        "
  git:
    <<: *idle
    image: db:1
    command: sh /app/start
    environment: [V]
    ports: ['2223:2222']
    volumes: ['./app:/app:ro']
    x-wharf: {update: {minReady: 1s, watch: 0s}, routes: [{host: shop.test, port: 8080, tls: none}]}",
    );
    shop.ok("V=1 wharf up -d");
    shop.wait_for(VISIT, "200");
    let update = "(V=2 wharf up -d >&2 || echo failed; touch done) &";
    assert_eq!(shop.ok(&format!("{{ {update} until [ -e done ]; do {VISIT}; done; }} | sort -u")), "200\n");
    hosts.end();
}

#[test]
fn the_visitor_who_wakes_a_program_waits_until_it_has_loaded_its_data() {
    // The load shows no sign of work, so only its answers tell.
    let start = "busybox rm -f /loaded; httpd -p 80 -h /app; read -t 2 </idle; : >/loaded; read </idle";
    let hosts = Hosts::start(1);
    let start = format!("[ -e /idle ] || busybox mkfifo /idle; exec 3<>/idle; {start}");
    let shop = project(&hosts, &[("start", &start), ("cgi-bin/page", PAGE)]);
    shop.write(
        "
  metrics:
    <<: *idle
    command: sh /app/start
    volumes: ['./app:/app:ro']
    x-wharf: {update: {minReady: 3s, watch: 0s}, sleepAfter: 2s, routes: [{host: shop.test, port: 80, tls: none}]}",
    );
    shop.ok("wharf up -d");
    shop.wait_for("wharf ps", "asleep");
    assert_eq!(shop.ok(VISIT), "200\n");
    hosts.end();
}
