//! Projects with `folders: host`, whose relative mounts are the real folders of their host.

use tests::{Hosts, project::Project};

const APP: &str = "
  app: {<<: *brief, volumes: ['./data:/data', './app.conf:/app.conf']}";
const SETTING: &str = "echo 'x-wharf: {folders: host}' >>compose.yaml";
const VOLUME: &str = "shop/host--srv--shop--data";

/// Mounts `./data` as the container of another engine would.
const FOREIGN: &str = "mkdir -p /data; mkfifo /srv/mounted
    unshare --mount sh -c 'mount --bind data /data; echo $$ >/srv/mounted; exec sleep 999' >/dev/null 2>&1 &
    cat /srv/mounted >/srv/foreign; rm /srv/mounted";

/// Returns a script that replaces a program for the following commands.
fn mock(program: &str, output: &str) -> String {
    format!(
        "mkdir -p /srv/bin; printf '#!/bin/sh\\necho {output}\\n' >/srv/bin/{program}; chmod +x /srv/bin/*; \
         PATH=/srv/bin:$PATH"
    )
}

fn project(hosts: &Hosts, host: u8) -> Project<'_> {
    let project = Project::on(hosts.host(host));
    project.write(APP);
    project.ok("mkdir data; echo one | tee app.conf >data/a");
    project
}

#[test]
fn the_folders_have_one_owner_and_stay_on_their_host() {
    let hosts = Hosts::start(3);
    let (other, home) = (project(&hosts, 1), project(&hosts, 2));
    for project in [&other, &home] {
        project.ok("echo 'name: shop' >>compose.yaml");
    }
    home.ok(SETTING);
    home.ok(FOREIGN);
    home.says("wharf up -d", 1, &["another engine can write to /srv/shop/data", "docker compose down"]);
    let grants = r#"hostPaths: [{path: "/srv/shop/app.conf"}, {path: "/srv/shop/data"}]"#;
    home.says("kill -9 $(cat /srv/foreign); wharf up -d", 0, &["uses /srv/shop/data of node host-2", grants]);
    assert_eq!(home.ok("wharf exec app -- sh -c 'echo two >/data/a'; cat data/a"), "two\n");
    home.says("wharf up -d -n staging", 1, &["belongs to namespace shop"]);

    other.ok(&format!("{SETTING}; mkdir /srv/job; cp -r /srv/shop /srv/job"));
    let from_job = "cd /srv/job/shop; wharf up -d; wharf exec app -- cat /data/a";
    other.says(from_job, 0, &["/srv/shop on node host-2", "two\n"]);
    other.says("cd /srv/job/shop; wharf compose restart --deploy", 0, &["/srv/shop on node host-2"]);
    assert_eq!(home.ok("wharf rollout history app | grep -c box:1"), "1\n");
    home.says("wharf down; wharf up -d -n staging", 1, &["belongs to namespace shop"]);
    other.says(
        "cd /srv/job/shop; sed '$d' compose.yaml | wharf up -d -f -",
        1,
        &[VOLUME, "may have the data"],
    );
    other.says(from_job, 0, &["two\n"]);

    home.ok("wharf compose stop");
    home.ok(FOREIGN);
    home.ok("timeout 5 wharf compose start || true");
    home.wait_for("wharf describe app", "another engine");
    home.ok("kill -9 $(cat /srv/foreign); wharf down; rm -r data; wharf up -d");
    assert_eq!(home.ok("wharf exec app -- busybox ls /data"), "");

    for (project, node) in [(&home, "host-2"), (&other, "host-1")] {
        project.write(&format!("\n  new: {{<<: *brief, volumes: ['/srv/{node}:/data']}}"));
        project.says(
            &format!("wharf up -d -n {node}; ls /srv/{node}"),
            0,
            &[&format!("/srv/{node} of node {node}")],
        );
    }
}

#[test]
fn volumes_and_backups_go_into_the_folder_and_its_earlier_files_stay() {
    let hosts = Hosts::start(1);
    let project = project(&hosts, 1);
    project.says("wharf up -d", 1, &["folders: host", "folders: cluster"]);
    project.ok(&format!("{}; wharf up -d", SETTING.replace("host", "cluster")));
    project.ok(
        "wharf exec app -- sh -c 'echo two | tee /app.conf >/data/a; chown -R 70:71 /data; chmod 700 /data'",
    );
    project.wait_for("wharf volume ls | grep -c -e dir--data -e file--app", "2");
    project.ok("sed -i 's/folders: cluster/folders: host/' compose.yaml");
    project.says("wharf up -d --change-mounts", 1, &["in the volume shop/dir--data", "--move-data"]);
    project.says(&format!("{}; wharf up -d --move-data", mock("tar", "busybox")), 1, &["needs GNU tar"]);
    project.says("touch -d '1 hour' data/a; wharf up -d --move-data", 1, &["local version of ./data/a"]);
    project.ok("touch -d '1 hour ago' data/a");
    project.says("wharf up -d --move-data --dry-run", 0, &["would delete service shop/app"]);
    project.ok("mkdir -p .wharf-move-shop.dir--data/files");
    project.ok("wharf exec app -- cat /data/a; wharf up -d --move-data");
    project.ok("test ! -e .wharf-move-shop.dir--data");
    assert_eq!(
        project.ok("cat data/a app.conf data.before-1/a; stat -c '%u:%g %a' data"),
        "two\ntwo\none\n70:71 700\n"
    );

    project
        .ok("mkdir $TMPDIR/backups; wharf backup setup $TMPDIR/backups --key $TMPDIR/key; mv data/a data/b");
    let earlier = project
        .ok(&format!("wharf volume describe {VOLUME} | sed -n 's/.*[.]1[.]\\(.*\\), with a link.*/\\1/p'"));
    project.says(&format!("wharf backup restore {VOLUME} --yes"), 0, &["goes into its folder"]);
    assert_eq!(project.ok("wharf exec app -- busybox touch /data/c; ls data"), "a\nc\n");
    project.ok(&format!("wharf volume backup {VOLUME} /srv/saved; {FOREIGN}"));
    project.says(&format!("wharf volume adopt {VOLUME} --copy {earlier}"), 1, &["outside of wharf"]);
    assert_eq!(project.ok("ls data; kill -9 $(cat /srv/foreign)"), "a\nc\n");
    project.wait_for("ls data | xargs | grep -x b", "b");

    project.ok("wharf down; rm -r data");
    let restore = format!("wharf volume restore {VOLUME} /srv/saved");
    project.ok("wharf token create job --role ci --namespace shop >/srv/token");
    let as_ci = format!("WHARF_TOKEN=$(cat /srv/token) {restore}");
    project.says(&as_ci, 1, &["only with a grant to write there"]);
    let grant = "{apiVersion: wharf/v1, kind: Namespace, metadata: {name: shop}, \
        spec: {grants: {hostPaths: [{path: /srv/shop}]}}}";
    project.ok(&format!("echo '{grant}' | wharf apply --no-wait -f -"));
    assert_eq!(project.ok(&format!("{as_ci}; ls data")), "a\nc\n");
    project.ok(
        "echo '{apiVersion: wharf/v1, kind: Namespace, metadata: {name: shop}, spec: {}}' | wharf apply --no-wait -f -",
    );

    project.says(&format!("wharf up -d; wharf volume convert {VOLUME}"), 0, &["stale from now on"]);
    project.says("wharf compose stop; wharf compose start", 0, &["/srv/shop/data is stale"]);
    project.says("wharf up -d; wharf exec app -- busybox rm /data/c", 0, &["/srv/shop/data is stale"]);
    assert_eq!(
        project.ok("wharf up -d --move-data >&2; wharf exec app -- busybox touch /data/d; ls data"),
        "a\nd\n"
    );
}

#[test]
fn a_first_up_on_a_terminal_offers_the_folders_and_then_an_import() {
    let hosts = Hosts::start(1);
    let project = project(&hosts, 1);
    let answer = |answers: &str| format!("printf '%s\\n' {answers} | script -qec 'wharf up -d' /dev/null");
    project.ok("echo 17 >data/PG_VERSION; cp -r /srv/shop /srv/blog");
    project.says(
        &answer("n n n"),
        1,
        &["stay on host-1", "git clean", "starts empty", "nothing was changed"],
    );
    project.ok("grep 'folders: cluster' compose.yaml");
    project.says(&format!("{}; {}", mock("docker", "0123abcd"), answer("y")), 1, &["while Docker runs"]);
    project.ok(&answer("y"));
    assert_eq!(
        project.ok("wharf exec app -- busybox mv /data/PG_VERSION /data/b; ls data"),
        "PG_VERSION\na\n"
    );
    project.ok(&format!("cd /srv/blog; {}", answer("y")));
    assert_eq!(project.ok("cd /srv/blog; wharf exec app -- busybox rm /data/PG_VERSION; ls data"), "a\n");
}

#[test]
fn links_and_renamings_lead_to_no_second_writer_and_no_stale_backup() {
    let hosts = Hosts::start(1);
    let project = project(&hosts, 1);
    project.ok(&format!("{SETTING}; wharf up -d; wharf compose stop"));
    project.ok("mv data /srv/big; ln -s /srv/big data; touch data/moved; wharf compose start");
    project.says(&format!("wharf volume files {VOLUME}"), 0, &["moved"]);

    project.ok("cp -a /srv/shop /srv/copy; cd /srv/copy; ! wharf up -d --wait-timeout 3");
    project.wait_for("wharf describe copy/app", "is also the folder of service shop/app");

    project.ok("mkdir /srv/root; sed \"s|volumes: .*|volumes: ['/:/rootfs:ro']}|\" compose.yaml >/srv/root/compose.yaml");
    project.ok("cd /srv/root; ! wharf up -d --wait-timeout 3");
    project.wait_for("wharf describe root/app", "add `pid: host`");

    let moved =
        "wharf down; mkdir /srv/new; mv /srv/shop /srv/new; mkdir -p /srv/shop/data; cd /srv/new/shop";
    project.says(&format!("{moved}; wharf up -d"), 1, &["no longer in /srv/shop", "--take-over"]);
}

#[test]
fn a_service_waits_for_the_disk_of_its_folder_whose_faults_are_problems() {
    let hosts = Hosts::start(1);
    let project = Project::on(hosts.host(1));
    project.write("\n  app: {<<: *brief, volumes: ['./disk/data:/data']}");
    project.ok(SETTING);
    let mount = "mount -o loop /srv/disk.img disk";
    project
        .ok(&format!("mkdir -p disk/data; echo stale >disk/data/a; mkfs.ext4 -q /srv/disk.img 32M; {mount}"));
    project.ok("wharf up -d; echo rows >disk/data/a");

    project.ok("wharf compose stop; umount disk; timeout 2 wharf compose start || true");
    project.wait_for("wharf status", "is not mounted at /srv/shop/disk");
    let volume = VOLUME.replace("data", "disk--data");
    project.ok("rm disk/data/a; mkdir disk/data/uploads");
    project.says(&format!("wharf volume backup {volume} /srv/empty.tar"), 1, &["not mounted"]);
    project.says("wharf exec app -- cat /data/a", 125, &["not running"]);
    project.ok(mount);
    project.wait_for("wharf exec app -- cat /data/a", "rows");

    project.ok(&FOREIGN.replace("--bind data", "--bind disk/data"));
    project.ok("cat /dev/zero >disk/filler || true");
    project.wait_for("wharf status", "another engine also writes to /srv/shop/disk/data");
    project.wait_for("wharf status", "free for the folders in /srv/shop/disk");
    project.ok("kill -9 $(cat /srv/foreign); rm disk/filler; xfs_io -x -c shutdown disk");
    project.wait_for("wharf status -o json", "disk-failed");
}

#[test]
fn a_first_deploy_warns_of_a_stopped_container_and_a_restart_refuses_a_renewed_secret() {
    let hosts = Hosts::start(1);
    let project = project(&hosts, 1);
    project.write(
        "\n  app: {<<: *brief, volumes: ['./data:/data'], secrets: [key]}\nsecrets: {key: {file: app.conf}}",
    );
    project.ok(SETTING);
    let stopped = r#"[{"Name": "/db-1", "HostConfig": {"RestartPolicy": {"Name": "always"}},
        "Mounts": [{"Source": "/srv/shop/data", "RW": true}]}]"#;
    project.ok(&format!("echo '{stopped}' >/srv/stopped.json"));
    let docker = mock("docker", "\"$(cat /srv/stopped.json)\"");
    project.says(&format!("{docker}; wharf up -d"), 0, &["stopped container db-1", "docker compose down"]);
    project.says(
        "echo two >app.conf; wharf compose restart",
        1,
        &["./app.conf has changes that app would not get"],
    );
    assert_eq!(
        project.ok("wharf -q compose restart --deploy; wharf exec app -- cat /run/secrets/key"),
        "two\n"
    );
}
