//! Off-site backups of a Compose project into a folder that all hosts share, and the restores of the manual.

use std::{fs, net::TcpListener, time::Duration};

use tests::{Hosts, cluster::output_of, project::Project, wait_for};

const DESTINATION: &str = "$TMPDIR/backups --key $TMPDIR/key";
const READ: &str = "wharf exec db -- cat /data/a /files/b | xargs";

fn services(image: &str, settings: &str) -> String {
    format!(
        "
  db:
    <<: *idle
    image: {image}
    environment: {{PASSWORD: hunter2}}
    volumes: ['data:/data', './files:/files', 'cache:/cache']
    x-wharf: {{update: {{minReady: 0s, watch: 0s}}, backup: {{exclude: [cache], {settings}}}}}
volumes: {{data: {{}}, cache: {{}}}}
x-wharf: {{folders: cluster}}"
    )
}

fn write(project: &Project<'_>, text: &str) {
    project.ok(&format!("wharf exec db -- sh -c 'echo {text} | tee /data/a /files/b /cache/c; sync'"));
}

/// Deploys the project, and backs it up with the content `one`.
fn set_up(project: &Project<'_>) {
    project.write(&services("box:1", ""));
    project.ok("wharf up -d; mkdir $TMPDIR/backups");
    write(project, "one");
    project.says(&format!("wharf backup setup {DESTINATION}"), 0, &["host-1", "password manager"]);
}

#[test]
fn volumes_and_files_return_to_a_chosen_backup() {
    let hosts = Hosts::start(1);
    let project = Project::on(hosts.host(1));
    set_up(&project);
    let first = project.ok("wharf backup ls data -o 'jsonpath={[0].id}' | tr -d '\\n'");
    write(&project, "two");
    project.ok("wharf backup now");
    project.says("wharf backup status | grep cache", 0, &["excluded"]);
    project.says("wharf backup files data", 0, &["\na  "]);
    assert_eq!(
        project.ok(&format!("wharf backup cp data a /srv/old --at {first} >&2; cat /srv/old/a")),
        "one\n"
    );

    let folder = std::env::temp_dir();
    let key = fs::read_to_string(folder.join("key")).expect("the key");
    let restic = |line: &str| {
        let output = output_of(
            storage::restic(&format!("{}/backups", folder.display()), key.trim()).args(line.split(' ')),
        );
        assert_eq!(output.code, 0, "{output:#?}");
        output.stdout
    };
    restic("check --read-data");
    assert_eq!(restic("dump latest --path /volumes/shop/data.1 /volumes/shop/data.1/a"), "two\n");
    assert!(!restic("ls latest --path /volumes/shop/data.1").contains("cache"));

    project.says("wharf backup restore data --at 2h", 1, &["the oldest is from"]);
    project.ok(&format!(
        "wharf backup restore data --as staging/copy; wharf backup restore data dir--files --at {first}"
    ));
    project.wait_for(READ, "one one");
    assert_eq!(project.ok("wharf volume cp staging/copy a /srv/new >&2; cat /srv/new/a"), "two\n");

    for command in ["now", "restore --dry-run"] {
        project.says(&format!("wharf backup {command} staging/copy"), 0, &["no service uses staging/copy.1"]);
        assert!(!project.ok(&format!("wharf backup {command} data 2>&1")).contains("no service uses"));
    }

    let other = "export WHARF_TOKEN=$(cat /srv/token); cd /; wharf backup";
    project.ok("wharf token create other --role admin --namespace staging >/srv/token");
    for command in [
        "files shop/data.1",
        "restore shop/data.1 --as staging/stolen.1",
        &format!("rm {first} --yes"),
        "prune",
        "off",
    ] {
        project.says(&format!("{other} {command}"), 1, &["token"]);
    }
    assert!(!project.ok(&format!("{other} ls; wharf backup status")).contains("shop"));

    project.ok("wharf backup now; wharf down --volumes; wharf backup prune");
    project.ok("wharf backup restore data dir--files; wharf up -d");
    project.wait_for(READ, "one one");
    hosts.end();
}

#[test]
fn unchanged_volumes_stay_fresh_without_a_freeze() {
    let hosts = Hosts::start(1);
    let project = Project::on(hosts.host(1));
    set_up(&project);
    project.write(&services("box:1", "schedule: '*/2 * * * * *'"));
    project.ok("wharf up -d");
    let last_at = "wharf backup status -o json | grep -A 1 shop/data.1";
    let await_backup = || {
        let before = project.ok(last_at);
        project.wait_for(&format!("[ \"$({last_at})\" != '{}' ] && echo newer", before.trim_end()), "newer");
    };
    let costs =
        || (hosts.log(1, "agent").matches("frozen_ms").count(), project.ok("wharf backup ls data -o json"));
    // Files are read again until they have settled, and each hour begins with a new entry.
    wait_for("backups without costs", Duration::from_secs(120), || {
        let before = costs();
        (0..3).for_each(|_| await_backup());
        if costs() == before { Ok(()) } else { Err(before) }
    });
    write(&project, "two");
    project.wait_for("rm -rf /srv/new; wharf backup cp data a /srv/new; cat /srv/new/a", "two");
    hosts.end();
}

#[test]
fn failed_backups_hold_a_deploy_and_are_problems_like_damage() {
    let hosts = Hosts::start(1);
    let project = Project::on(hosts.host(1));
    set_up(&project);
    let settings = "beforeDeploy: true, command: 'cp /data/needed /data/dump'";
    project.write(&services("db:1", settings));
    project.ok("wharf apply --no-wait --no-atomic -f .");
    project.wait_for("wharf status -o wide", "backup-failed");
    let metrics = "wharf cluster authority certificate >/srv/ca; curl -s --cacert /srv/ca https://10.77.0.11:7400/metrics \
        --oauth2-bearer $(wharf token create metrics --role viewer)";
    project.says(metrics, 0, &[r#"wharf_backup_failed{subject="shop/data.1"} 1"#]);
    project.says("wharf backup now data", 1, &["backup.command", "/data/needed"]);
    assert_eq!(project.ok("wharf ps -o 'jsonpath={[*].revision}'").trim(), "1");
    project.ok("wharf exec db -- busybox touch /data/needed; wharf up -d");
    project.says("wharf backup files data", 0, &["dump"]);
    project.wait_for("wharf status && echo calm", "calm");

    project.ok("echo damage | dd conv=notrunc bs=1 seek=100 of=$(ls -S $TMPDIR/backups/data/*/* | head -1)");
    project.says("wharf backup check", 1, &["is damaged"]);
    project.wait_for("wharf status", "the check of the backups has failed");
    project.ok("cd /; wharf backup now; wharf backup check");
    project.wait_for("wharf status && echo calm", "calm");
    hosts.end();
}

#[test]
fn one_command_replaces_a_lost_host_which_keeps_its_newer_data() {
    let hosts = Hosts::start(3);
    let project = Project::on(hosts.host(1));
    project.ok("wharf node cordon host-1; wharf node cordon host-2");
    set_up(&project);
    project.ok("wharf node uncordon host-1; wharf node uncordon host-2");
    write(&project, "newer");
    project.says("wharf backup recover-host host-3 --yes", 1, &["host-3"]);

    hosts.host(3).lose_power();
    project.wait_for("wharf status", "wharf backup recover-host host-3");
    project.wait_for("wharf get nodes", "down");
    let plan =
        ["shop/data.1 returns as of", "shop/cache.1 has NO BACKUP", "server host-3", "nothing was changed"];
    project.says("wharf backup recover-host host-3", 1, &plan);
    project.says("wharf backup recover-host host-3 --yes", 0, &["shop/db runs"]);
    assert_eq!(project.ok(READ), "one one\n");
    assert!(!project.ok("wharf get nodes; wharf cluster members | grep -v removed").contains("host-3"));

    let returned = hosts.host(3);
    returned.boot();
    project.wait_for(&format!("cat {}/agent.log", hosts.folder(3).display()), "join --again");
    project.wait_for("echo writers=$(pgrep -cxf 'sleep 9999')", "writers=1");
    let token = project.ok("wharf cluster token create --role agent");
    returned.stop("agent");
    returned.ok(&["join", "--again", "--token", token.trim(), tests::hosts::FIRST_SERVER]);
    returned.start("agent");
    hosts.host(1).wait_for_nodes(3);
    project.wait_for("wharf volume ls", "host-3");
    assert_eq!(project.ok(READ), "one one\n");
    assert_eq!(returned.sh("grep -rx newer /var/lib/wharf/agent/volumes | wc -l"), "3\n");
    hosts.end();
}

#[test]
fn a_drill_changes_nothing_and_a_new_host_continues_a_lost_cluster() {
    let mut hosts = Hosts::start(1);
    (0..2).for_each(|_| hosts.boot_next());
    let real = Project::on(hosts.host(1));
    // Its log is longer than that of the new cluster.
    real.ok("for n in $(seq 99); do wharf node label host-1 n=$n; done");
    set_up(&real);
    let outside = TcpListener::bind("10.77.0.1:9000").expect("a port");
    std::thread::spawn(move || outside.incoming().for_each(drop));
    let call = "wharf exec shop/db -- busybox nc -w 3 10.77.0.1 9000";
    real.ok(call);
    real.ok("echo http://10.77.0.1:9000/ | wharf notify add ops; echo '{apiVersion: wharf/v1, kind: Job, metadata: {name: mail},
        spec: {image: box:1, command: [sleep, 1s], schedule: 0 0 1 1 *}}' | wharf apply --no-wait -f -; cd /; wharf backup now");
    let active = "cd /; wharf notify ls -q; wharf get jobs -A -o yaml | grep -c 'suspend: true' || true";

    let recover = |number, options: &str| {
        hosts.host(number).sh("mkdir /srv/shop");
        let project = Project(hosts.host(number));
        project.ok(&format!("wharf backup recover-cluster {DESTINATION} --yes {options}"));
        project.wait_for(
            "wharf exec shop/db -- sh -c 'echo $PASSWORD $(cat /data/a /files/b)'",
            "hunter2 one one",
        );
        project
    };
    hosts.host(2).sh("mount --bind -o ro $TMPDIR/backups $TMPDIR/backups; wharf dev >/srv/log 2>&1 &");
    hosts.host(2).wait_for_nodes(1);
    let drill = recover(2, "--drill");
    drill.says(call, 1, &["connect"]);
    assert_eq!(drill.ok(active), "1\n");
    drill.says("wharf backup now", 1, &["drill"]);
    hosts.host(2).lose_power();

    real.says(&format!("wharf backup recover-cluster {DESTINATION} --yes"), 2, &["into an empty one"]);
    hosts.host(1).lose_power();
    hosts.host(3).found_cluster();
    let new = recover(3, "");
    new.ok(call);
    assert_eq!(new.ok(&format!("{active}; wharf notify rm ops -q")), "ops\n0\n");
    new.write(&services("box:1", ""));
    Project::on(hosts.host(3)).ok("wharf up -d");
    assert_eq!(new.ok(READ), "one one\n", "the next deploy keeps the data");
    write(&new, "two");
    assert_eq!(
        new.ok("(wharf backup now; wharf backup prune; wharf backup cp data a /srv/new) >&2; cat /srv/new/a"),
        "two\n"
    );
    new.ok("wharf down --volumes; wharf up -d");
    new.wait_for("wharf status && echo calm", "calm");
    hosts.end();
}

#[test]
fn a_recovery_shows_why_a_service_does_not_start() {
    let mut hosts = Hosts::start(1);
    hosts.boot_next();
    let lost = Project::on(hosts.host(1));
    lost.write(
        "\n  web: {<<: *idle, command: sh -c 'cat /host/key && exec sleep 9999', volumes: ['/srv/host:/host:ro']}",
    );
    lost.ok("mkdir /srv/host; touch /srv/host/key; wharf up -d");
    lost.ok(&format!("mkdir $TMPDIR/backups; wharf backup setup {DESTINATION}"));
    hosts.host(1).lose_power();

    hosts.host(2).found_cluster();
    hosts.host(2).sh("mkdir /srv/shop /srv/host");
    let new = Project(hosts.host(2));
    new.ok(&format!("(wharf backup recover-cluster {DESTINATION} --yes; echo RECOVERED) >log 2>&1 &"));
    new.wait_for("cat log", "| cat: can't open '/host/key'");
    new.says("grep RECOVERED log", 1, &[]);
    new.wait_for("touch /srv/host/key; cat log", "RECOVERED");
    hosts.end();
}

#[test]
fn a_recovery_waits_for_a_site_whose_rollout_awaited_promotion() {
    let mut hosts = Hosts::start(1);
    hosts.boot_next();
    let lost = Project::on(hosts.host(1));
    lost.write(
        "
  web:
    <<: *idle
    command: sh -c 'sleep 5; echo v$V >/index.html; exec httpd -f -p 3000 -h /'
    healthcheck: {test: 'wget -qO- http://127.0.0.1:3000/', interval: 1s, start_period: 5m}
    x-wharf:
      routes: [{host: shop.localhost, port: 3000, tls: none}]
      update: {steps: [{traffic: 10%, pause: manual}]}",
    );
    lost.says("V=1 wharf up -d; V=2 wharf up -d", 10, &[]);
    lost.ok(&format!("mkdir $TMPDIR/backups; wharf backup setup {DESTINATION}"));
    hosts.host(1).lose_power();

    hosts.host(2).found_cluster();
    hosts.host(2).sh("mkdir /srv/shop");
    let (new, page) = (Project(hosts.host(2)), "curl -fsS http://shop.localhost/");
    let recovery = format!("wharf backup recover-cluster {DESTINATION} --yes && {page}");
    new.says(&recovery, 0, &["shop/web runs, but its rollout is unfinished"]);
    new.says(&format!("wharf rollout abort shop/web --wait && {page}"), 0, &["v1\n"]);
    hosts.end();
}
