//! Recoveries on a bad day: clusters that return, deleted volumes, lost migrations, and destinations that fail.

use tests::{Hosts, project::Project};

const DESTINATION: &str = "$TMPDIR/backups --key $TMPDIR/key";
const READ: &str = "wharf exec shop/db -- cat /data/rows | xargs";

/// `db` becomes healthy some seconds after its start, and both it and `web` note their times.
const SHOP: &str = r"
  db:
    <<: *idle
    command: sh -c 'sleep 2; busybox date +%s >/listens; exec sleep 9999'
    healthcheck: {test: 'cat /listens', interval: 1s, start_period: 5m}
    volumes: ['data:/data']
    x-wharf: {update: {minReady: 0s, watch: 0s}}
  migrate:
    image: box:1
    command: sh -c 'echo v${V:-1} >>/data/rows'
    volumes: ['data:/data']
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *idle
    command: sh -c 'busybox date +%s >/started; exec sleep 9999'
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-wharf: {update: {minReady: 0s, watch: 0s}}
volumes: {data: {}}";

fn deploy(hosts: &Hosts) -> Project<'_> {
    let project = Project::on(hosts.host(1));
    project.write(SHOP);
    project.ok("wharf up -d; mkdir $TMPDIR/backups");
    project
}

fn insert(project: &Project<'_>, row: &str) {
    project.ok(&format!("wharf exec shop/db -- sh -c 'echo {row} >>/data/rows; sync'"));
}

/// Returns the project on a new cluster without any image.
fn empty_cluster(hosts: &Hosts, number: u8) -> Project<'_> {
    hosts.host(number).found_cluster();
    hosts.host(number).sh("mkdir /srv/shop");
    let project = Project(hosts.host(number));
    project.write(SHOP);
    project
}

#[test]
fn a_successor_owns_the_destination_and_users_choose_between_rivals() {
    let mut hosts = Hosts::start(1);
    (0..2).for_each(|_| hosts.boot_next());
    let recover = format!("wharf backup recover-cluster {DESTINATION} --yes");
    let first = deploy(&hosts);
    first.ok(&format!("wharf backup setup {DESTINATION} --schedule @hourly"));

    let second = empty_cluster(&hosts, 2);
    second.ok("mount --bind -o ro $TMPDIR/backups $TMPDIR/backups");
    second.says(&recover, 0, &["shop/web runs", "cannot store backups yet"]);
    second.ok("test $(wharf exec web -- cat /started) -ge $(wharf exec db -- cat /listens)");
    second.says("wharf image ls; wharf up -d", 0, &["box:1"]);
    second
        .ok("test $(date +%s -d $(wharf backup status -o 'jsonpath={[0].nextAt}')) -le $(date +%s -d 1hour)");
    insert(&second, "second");
    first.ok("wharf backup now");
    second.ok("umount $TMPDIR/backups; cd /; wharf backup now");
    first.says("wharf backup now", 1, &["has replaced this one"]);
    first.wait_for("wharf status", "has replaced this one");
    first.says(&format!("wharf backup setup {DESTINATION}"), 1, &["--take-over"]);

    let staging = empty_cluster(&hosts, 3);
    staging.says(&recover, 1, &["several clusters"]);
    staging.ok(&format!("{recover} --copy $({recover} 2>&1 | grep -o -- '--cluster [a-z0-9]*' | head -n 1)"));
    assert_eq!(staging.ok(READ), "v1 second\n");
    staging.says("wharf backup now", 1, &["is a copy"]);
    second.ok("wharf backup now");

    first.ok(&format!("wharf backup setup {DESTINATION} --take-over; wharf backup prune"));
    second.says("wharf backup now", 1, &["has replaced this one"]);
    hosts.end();
}

#[test]
fn down_with_volumes_can_be_taken_back_with_and_without_backups() {
    let hosts = Hosts::start(1);
    let project = deploy(&hosts);
    insert(&project, "first");
    project.says("wharf down -v", 0, &["wharf volume adopt"]);
    assert_eq!(project.ok("wharf volume ls -o name"), "");
    assert_eq!(project.ok(&format!("wharf up -d >&2; {READ}")), "v1\n");
    project.ok("wharf volume adopt data");
    project.wait_for(READ, "v1 first");

    project.ok(&format!("wharf backup setup {DESTINATION}; wharf down -v --now"));
    project.says("grep -r first /var/lib/wharf/agent/volumes", 1, &[]);
    project.ok("wharf up -d; wharf backup now");
    project.says("wharf backup restore data", 1, &["was deleted and created again"]);
    project.ok("wharf backup restore data $(wharf backup restore data 2>&1 | grep -o -- '--at [0-9a-f]*' | tail -n 1)");
    project.wait_for(READ, "v1 first");

    project.says(
        "wharf backup now; wharf backup restore data; wharf exec db -- cat /listens",
        0,
        &["shop/db runs"],
    );
    project.ok("wharf down -v; wharf volume rm data --yes");
    project.says("grep -r first /var/lib/wharf/agent/volumes", 1, &[]);
    hosts.end();
}

#[test]
fn a_lost_migration_is_a_problem_until_the_next_deploy_runs_it_once() {
    let hosts = Hosts::start(1);
    let project = deploy(&hosts);
    project.ok(&format!("wharf backup setup {DESTINATION}; V=2 wharf up -d"));
    project.says("wharf backup restore data", 0, &["shop/migrate is newer than the data"]);
    project.wait_for("wharf status -o wide", "script-lost");
    // The new backup is younger than the migration, but its data is not.
    project.says("wharf backup now; wharf backup restore data", 0, &["shop/migrate is newer than the data"]);

    project.ok(
        "wharf volume adopt data --copy $(wharf volume describe data -o 'jsonpath={.earlierCopies[0].id}')",
    );
    project.wait_for(READ, "v1 v2");
    project.wait_for("wharf status && echo calm", "calm");

    project.ok("wharf backup restore data --at $(wharf backup ls data -o 'jsonpath={[0].id}')");
    project.wait_for(&format!("echo [$({READ})]"), "[v1]");
    assert_eq!(project.ok(&format!("export V=2; (wharf up -d; wharf up -d) >&2; {READ}")), "v1 v2\n");
    project.wait_for("wharf status && echo calm", "calm");
    hosts.end();
}

#[test]
fn a_restore_in_place_gives_up_the_data_only_for_an_intact_backup() {
    let hosts = Hosts::start(1);
    let project = deploy(&hosts);
    project.ok("wharf exec db -- busybox dd if=/dev/urandom of=/data/large bs=1M count=6");
    project.ok(&format!("wharf backup setup {DESTINATION}; cp -a $TMPDIR/backups $TMPDIR/intact"));
    insert(&project, "later");
    project.says("wharf backup restore data --in-place", 1, &["wharf scale shop/db 0"]);

    project
        .ok("echo damage | dd conv=notrunc bs=1 seek=1000000 of=$(ls -S $TMPDIR/backups/data/*/* | head -1)");
    project.says("wharf scale db 0 --wait; wharf backup restore data --in-place", 1, &["damaged"]);
    project.wait_for("wharf status", "the check of the backups has failed");
    project.ok("wharf scale db 1 --wait");
    assert_eq!(project.ok(READ), "v1 later\n");

    project.ok("cp -a $TMPDIR/intact/. $TMPDIR/backups; wharf scale db 0 --wait");
    project.ok("wharf backup restore data --in-place; wharf scale db 1 --wait");
    assert_eq!(project.ok(READ), "v1\n");
    assert_eq!(project.ok("find /var/lib/wharf/agent/volumes/shop.* -name large | wc -l"), "1\n");
    hosts.end();
}

#[test]
fn vanished_backups_are_made_again_and_a_new_destination_names_the_old_one() {
    let hosts = Hosts::start(1);
    let project = deploy(&hosts);
    project.ok(&format!("wharf backup setup {DESTINATION}; rm $TMPDIR/backups/snapshots/*"));
    project.says("wharf backup check", 1, &["shop/data.1", "vanished"]);
    project.wait_for("wharf backup check && cd / && wharf backup ls", "image:");

    project.ok("wharf down -v --now; cd /; wharf backup now; mkdir $TMPDIR/next");
    project.says("wharf backup setup $TMPDIR/next --key $TMPDIR/key", 0, &["the earlier backups stay at"]);
    project.says("wharf backup restore data", 1, &["the earlier backups stay at"]);
    project.ok(&format!("wharf backup setup {DESTINATION}; wharf backup restore shop/data"));
    hosts.end();
}

#[test]
fn deleted_data_gives_way_to_its_restore_and_to_a_filling_disk() {
    let hosts = Hosts::start(1);
    hosts.host(1).stop("agent");
    hosts.host(1).sh("mkfs.ext4 -q -m 0 /srv/disk 48M; mount -o loop /srv/disk /var/lib/wharf/agent/volumes");
    hosts.host(1).start("agent");
    hosts.host(1).wait_for_nodes(1);
    let project = deploy(&hosts);
    let fill = "wharf exec db -- sh -c 'busybox yes | busybox head -c 24000000 >/data/large; sync'";
    project.ok(&format!("{fill}; wharf backup setup {DESTINATION}"));
    project.says("wharf backup restore data", 1, &["--in-place"]);
    project
        .ok("wharf down -v; wharf backup restore data; wharf up -d; wharf exec db -- busybox ls /data/large");

    project.ok(&format!("wharf down -v; wharf up -d; {fill} || true"));
    project.wait_for("echo copies=$(find /var/lib/wharf/agent/volumes -name large | wc -l)", "copies=1");
    hosts.end();
}

#[test]
fn the_undo_of_the_last_deletion_brings_back_all_volumes_of_a_replica() {
    let hosts = Hosts::start(1);
    let project = Project::on(hosts.host(1));
    project.write("\n  db: {<<: *idle, volumes: ['data:/data', 'wal:/wal']}\nvolumes: {data: {}, wal: {}}");
    let write =
        |text| project.ok(&format!("wharf up -d; wharf exec db -- sh -c 'echo {text} | tee /data/a /wal/a'"));
    for text in ["first", "second"] {
        write(text);
        project.ok("wharf down -v");
    }
    write("third");
    project.says("wharf volume adopt data", 0, &["shop/wal.1 was deleted with it"]);
    project.says("wharf volume adopt wal", 1, &[]);
    project.wait_for("wharf exec db -- cat /data/a /wal/a | xargs", "second second");
    assert_eq!(project.ok("wharf down -v >&2; grep -rx third /var/lib/wharf/agent/volumes | wc -l"), "2\n");
    hosts.end();
}

#[test]
fn a_drill_skips_a_stopped_service_and_fails_for_one_that_crashes() {
    let mut hosts = Hosts::start(1);
    hosts.boot_next();
    let real = Project::on(hosts.host(1));
    real.write(
        "
  idle: *idle
  db:
    <<: *idle
    command: sh -c 'busybox mkdir /data/lock && exec sleep 9999; sleep 8; exit 1'
    volumes: ['data:/data']
volumes: {data: {}}",
    );
    real.ok(&format!(
        "wharf up -d; wharf compose stop idle; mkdir $TMPDIR/backups; wharf backup setup {DESTINATION}"
    ));
    let drill = format!("wharf backup recover-cluster {DESTINATION} --yes --drill");
    empty_cluster(&hosts, 2).says(&drill, 4, &["shop/db does not keep running"]);
    hosts.end();
}
