//! Incidents of a small site: what wharf repairs, what it reports, and what it can tell afterwards.

use tests::{Hosts, project::Project};

/// Answers 500 while the container has /fail, which a start removes, or while `$DB` does not answer.
const SERVE: &str = r#"busybox rm -f /fail; mkdir -p /www/cgi-bin; cd /www; cat >cgi-bin/page <<'END'
#!/bin/sh
if [ -e /fail ] || { [ "$DB" ] && ! busybox timeout 1 busybox wget -qO /dev/null "$DB"; }; then code=500; fi
printf "HTTP/1.0 ${code:-200} X\r\n\r\n"
END
busybox chmod +x cgi-bin/page; exec busybox httpd -f -p 8000"#;

/// Prints the distinct statuses of twenty requests, such as `[200 500]`.
const VISITS: &str = "echo [$(curl -s -m 3 -o /dev/null -w '%{http_code}\\n' -H 'Host: shop.test' \
                      '127.0.0.1/cgi-bin/page?[1-20]' | sort -u)]";

/// Deploys a site. `more` continues its service.
fn deploy<'a>(hosts: &'a Hosts, more: &str) -> Project<'a> {
    let shop = Project::on(hosts.host(1));
    std::fs::write(hosts.host(1).path("/srv/shop/serve"), SERVE).expect("a file");
    shop.write(&format!(
        "
  web:
    <<: *idle
    command: sh /serve
    volumes: ['./serve:/serve:ro']
    x-wharf:
      routes: [{{host: shop.test, port: 8000, tls: none}}]
      repairs: {{avoid: true}}
    {more}"
    ));
    shop.ok("wharf up -d");
    shop.wait_for(VISITS, "[200]");
    shop
}

#[test]
fn unhealthy_replicas_are_restarted_and_replaced_if_that_does_not_help() {
    let hosts = Hosts::start(1);
    let check = "{test: '! test -e /fail -o -e /stuck', interval: 1s, timeout: 5s}";
    let shop = deploy(&hosts, &format!("scale: 2\n    healthcheck: {check}"));
    shop.ok("wharf exec web.1 -- busybox touch /fail /kept; wharf exec web.2 -- busybox touch /stuck");
    for (slot, files) in [(1, "-e /kept -a ! -e /fail"), (2, "! -e /stuck")] {
        shop.wait_for("wharf events --timeline --since 1h", &format!("slot {slot}: restarted by wharf"));
        shop.wait_for(&format!("wharf exec web.{slot} -- busybox test {files} && echo repaired"), "repaired");
    }
    shop.wait_for(VISITS, "[200]");
    hosts.end();
}

#[test]
fn a_replica_with_errors_loses_its_traffic_until_it_works_again() {
    let hosts = Hosts::start(1);
    let shop = deploy(&hosts, "scale: 3");
    shop.ok("wharf exec web.2 -- busybox touch /fail");
    shop.wait_for(&format!("{VISITS}; wharf events"), "web.2 on host-1 fails while others work");
    shop.wait_for(&format!("echo $({VISITS}; {VISITS}; {VISITS})"), "[200] [200] [200]");
    shop.wait_for(
        "wharf logs web --access",
        "client=- status=500 method=GET host=shop.test path=/cgi-bin/page ",
    );
    shop.ok("wharf exec web.2 -- busybox rm /fail");
    shop.wait_for(&format!("{VISITS}; wharf status | grep -q avoid || echo over"), "over");

    shop.ok(
        "sed -i 's/avoid: true/avoid: false/' compose.yaml; wharf up -d; wharf exec web.2 -- busybox touch /fail",
    );
    shop.says(&format!("for _ in 1 2 3 4 5; do {VISITS}; done | tail -n 2"), 0, &["500"]);
    hosts.end();
}

#[test]
fn an_outage_names_its_route_and_its_cause_and_stays_in_the_timeline() {
    let hosts = Hosts::start(3);
    let shop = deploy(
        &hosts,
        "environment: {DB: 'http://db/etc/hostname'}
    depends_on: [db]
    deploy: {placement: {constraints: [node.hostname==host-1]}}
  db: {<<: *idle, command: busybox httpd -f -h /, deploy: {placement: {constraints: [node.hostname==host-3]}}}",
    );
    hosts.host(3).shut_down();
    shop.wait_for(&format!("{VISITS}; wharf status | grep host-3"), "requests to shop.test fail");
    shop.wait_for("wharf events", "critical: route shop.test: requests fail: caused by node host-3");
    hosts.host(3).boot();
    hosts.wait_until_up();
    hosts.host(1).stop("server");
    hosts.host(1).start("server");
    shop.wait_for(VISITS, "[200]");
    shop.wait_for(&format!("{VISITS}; wharf events"), "resolved: route shop.test: requests fail: it lasted");
    hosts.end();
}

#[test]
fn an_undo_returns_to_what_ran_before() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  web: {<<: *idle, environment: [V], x-wharf: {update: {minReady: 0s}}}");
    shop.ok("V=good wharf up -d");
    for bad in ["first", "second"] {
        shop.ok(&format!("V={bad} wharf up -d; wharf rollout undo web --wait"));
        assert_eq!(shop.ok("wharf exec web -- sh -c 'echo $V'"), "good\n", "after the {bad} undo");
    }
    hosts.end();
}

#[test]
fn a_search_in_logs_includes_replaced_replicas_and_names_silent_nodes() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  web: {<<: *idle, command: sh -c 'echo $V one; echo $V two; exec sleep 9999'}");
    shop.ok("wharf node cordon host-2; V=old wharf up -d; date -u +%FT%TZ >/srv/between; V=new wharf up -d");
    let lines =
        |options: &str| shop.ok(&format!("wharf logs shop/web {options} | grep -oE '(old|new) ...' | xargs"));
    assert_eq!(lines("--search one"), "old one new one\n");
    assert_eq!(lines("--since 1h"), "old one old two new one new two\n");
    assert_eq!(lines("--until $(cat /srv/between) --tail 1"), "old two\n");
    shop.ok("rm -r $(dirname $(grep -rl 'old one' /var/lib/wharf/agent --include=main.log))");
    shop.says("wharf logs shop/web --since 1h --search one", 0, &["has logs of revision 1", "new one"]);
    hosts.host(2).stop("agent");
    shop.wait_for("wharf logs shop/web --search one", "no answer from node host-2");
    hosts.host(2).start("agent");
    hosts.end();
}

#[test]
fn an_update_fails_if_it_crashes_after_seconds_or_answers_only_with_errors() {
    let hosts = Hosts::start(1);
    let shop = deploy(
        &hosts,
        "environment: [DB]
  worker: {<<: *idle, command: [sh, -c, 'sleep ${RUN:-9999}; exit 1']}",
    );
    shop.says("RUN=4 wharf up -d", 3, &["without staying ready for 10s", "was taken back"]);
    shop.says("wharf rollout status worker", 3, &["was taken back"]);
    shop.ok("sed -i 's|port: 8000|&, path: /cgi-bin/page|' compose.yaml; wharf up -d");
    let reason = "GET shop.test/cgi-bin/page gets status 500 from revision 2, but got 200 from revision 1";
    shop.says("DB=http://127.0.0.1:1/ wharf up -d", 3, &[reason]);
    shop.wait_for(VISITS, "[200]");
    hosts.end();
}

#[test]
fn a_stop_lets_no_loop_begin_its_next_command() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    let command = "[sh, -c, 'while true; do echo dump; busybox sleep 9999; done']";
    shop.write(&format!("\n  backup: {{<<: *brief, stop_grace_period: 30s, command: {command}}}"));
    shop.ok("wharf up -d");
    shop.wait_for("wharf exec backup -- busybox ps", "busybox sleep 9999\n");
    assert_eq!(shop.ok("wharf compose stop >&2; wharf logs backup | grep -c dump"), "1\n");
    hosts.end();
}

#[test]
fn a_replica_whose_check_only_times_out_keeps_serving_and_a_failing_one_shows_the_output() {
    let hosts = Hosts::start(1);
    let test = "if [ -e /bad ]; then echo no $$((2 * 21)); exit 1; fi; [ ! -e /slow ] || sleep 99";
    let shop =
        deploy(&hosts, &format!("healthcheck: {{test: '{test}', interval: 1s, timeout: 5s, retries: 1}}"));
    shop.ok("wharf exec web -- busybox touch /slow");
    shop.wait_for(&format!("wharf ps web -o json | grep -q 'no answer within' && {VISITS}"), "[200]");
    shop.ok("wharf exec web -- busybox touch /bad");
    shop.wait_for("wharf describe web", "check | no 42");
    shop.says(VISITS, 0, &["[200]"]);
    hosts.end();
}

#[test]
fn a_database_stays_reachable_while_only_its_agent_is_silent() {
    let hosts = Hosts::start(2);
    let shop = deploy(
        &hosts,
        "environment: {DB: 'http://db/etc/hostname'}
    deploy: {placement: {constraints: [node.hostname==host-1]}}
  db: {<<: *idle, command: busybox httpd -f -h /, deploy: {placement: {constraints: [node.hostname==host-2]}}}",
    );
    hosts.host(2).stop("agent");
    shop.wait_for("wharf status | grep down", "its host answers other nodes");
    shop.wait_for(VISITS, "[200]");
    hosts.host(2).start("agent");
    hosts.end();
}

#[test]
fn requests_wait_for_the_restart_of_a_single_replica() {
    let hosts = Hosts::start(1);
    let shop = deploy(&hosts, "");
    let visit = "curl -s -o /dev/null -w '%{http_code}\\n' -H 'Host: shop.test' 127.0.0.1/cgi-bin/page";
    let restart = "(wharf compose restart >&2 || echo failed; touch done) &";
    assert_eq!(
        shop.ok(&format!("{{ {restart} until [ -e done ]; do {visit}; done; {visit}; }} | sort -u")),
        "200\n"
    );
    hosts.end();
}

#[test]
fn a_deploy_says_why_a_running_replica_is_unhealthy_and_names_a_killed_one() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  web:
    <<: *brief
    command: [sh, -c, 'trap \"\" TERM; echo serves $$V; sleep 9999']
    environment: [V]
    stop_grace_period: 1s
    deploy: {update_config: {order: stop-first}}
    healthcheck: {test: 'echo lacks table $$V; [ $$V != bad ]', interval: 1s, timeout: 30s, retries: 1}",
    );
    shop.ok("V=one wharf up -d");
    shop.wait_for("wharf logs web", "serves one");
    shop.says("V=two wharf up -d", 0, &["web.1 was killed", "ignores its stop signal"]);
    shop.ok("touch log; V=bad wharf up -d >log 2>&1 &");
    for part in ["web.1 runs, but is not healthy", "| serves bad", "check | lacks table bad", "`preDeploy`"] {
        shop.wait_for("cat log", part);
    }
    hosts.end();
}
