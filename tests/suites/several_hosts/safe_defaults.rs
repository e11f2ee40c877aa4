//! Projects without options lose no data: wharf does what their users expect, or refuses before it changes anything.

use tests::{Hosts, hosts::FIRST_SERVER, project::Project};

const SET_UP_BACKUPS: &str = "mkdir $TMPDIR/backups; wharf backup setup $TMPDIR/backups --key $TMPDIR/key";

#[test]
fn an_older_image_returns_only_to_a_database_that_the_newer_one_has_not_changed() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    let write = |image: &str, script: &str| {
        shop.write(&format!(
            "\n  db: {{<<: *idle, image: '{image}', command: [sh, -c, '{script}'], volumes: ['data:/data']}}\nvolumes: {{data: }}"
        ));
    };
    write("box:1", "test -e /data/format.db || echo 1 >/data/format.db; exec sleep 9999");
    shop.ok("wharf up -d");

    write("db:1", "cat /data/format.db; date >>/data/app.log; exit 1");
    shop.says("wharf up -d", 3, &[]);
    shop.wait_for("wharf exec db -- sh -c 'echo format $(cat /data/format.db)'", "format 1");

    write("db:1", "echo 2 >/data/format.db; exit 1");
    shop.says(
        "wharf up -d",
        4,
        &["may have changed a database in /data", "shop/db runs revision 3", "--downgrade"],
    );
    shop.says("wharf get services | grep box:1", 1, &[]);

    write("box:1", "exec sleep 8888");
    for command in ["wharf up -d", "wharf up -d --dry-run", "wharf rollout undo db", "wharf rollout abort db"]
    {
        shop.says(command, 1, &["older image of shop/db", "--downgrade"]);
    }
    shop.says("wharf up -d --yes", 1, &["--downgrade=shop/db"]);
    shop.ok("wharf up -d --downgrade");

    // Without a known database, only a volume that says so prevents the rollback.
    let guarded = |image, script| {
        shop.write(&format!(
            "\n  notes: {{<<: *idle, image: '{image}', command: [sh, -c, '{script}'], volumes: ['notes:/notes']}}
volumes: {{notes: {{x-wharf: {{allowDowngrade: false}}}}}}"
        ));
    };
    guarded("box:1", "exec sleep 9999");
    shop.ok("wharf up -d");
    guarded("db:1", "echo 2 >/notes/format; exit 1");
    shop.says("wharf up -d", 4, &["may have changed a database in /notes"]);
    hosts.end();
}

#[test]
fn a_cache_that_saves_when_it_stops_keeps_running_while_its_release_is_taken_back() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        r#"
  cache:
    <<: *idle
    image: $IMAGE
    stop_grace_period: 1m
    environment: [IMAGE]
    command: [sh, -c, 'trap "echo $$IMAGE >/data/dump.rdb; exit" TERM; sleep 9999 & wait']
    volumes: ['data:/data']
  web:
    <<: *idle
    image: $IMAGE
    environment: [IMAGE]
    command: [sh, -c, 'test $$IMAGE = box:1 && exec sleep 9999']
    depends_on: [cache]
volumes: {data: }"#,
    );
    shop.ok("IMAGE=box:1 wharf up -d");
    shop.says("IMAGE=db:1 wharf up -d", 3, &["was taken back", "shop/cache keeps revision 2"]);
    assert_eq!(shop.ok("wharf exec cache -- sh -c 'echo $IMAGE; cat /data/dump.rdb'"), "db:1\nbox:1\n");
    assert_eq!(shop.ok("wharf exec web -- sh -c 'echo $IMAGE'"), "box:1\n");
    shop.says("wharf rollout status", 3, &["shop/cache: kept, revision 2"]);

    // The cache has not failed, so it has to be named.
    shop.says("IMAGE=box:1 wharf up -d --downgrade", 1, &["--downgrade=shop/cache"]);
    shop.ok("IMAGE=box:1 wharf up -d --downgrade=cache");
    hosts.end();
}

#[test]
fn files_reach_the_other_side_of_a_mounted_folder_or_the_command_fails() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  app: {<<: *brief, volumes: ['./app:/app']}\nx-wharf: {folders: cluster}");
    shop.ok("mkdir app; echo one >app/main.py; wharf up -d");

    shop.ok("wharf compose run --rm -T app sh -c 'echo made >/app/migration.py'");
    shop.ok("wharf compose exec -T app sh -c 'echo dumped >/app/dump.sql'");
    assert_eq!(shop.ok("cat app/migration.py app/dump.sql"), "made\ndumped\n");

    // The command may as well be a visitor of the running service.
    let upload = "wharf compose run --rm -T app sh -c 'cd /ap?; echo private >upload'; test ! -e app/upload";
    shop.says(upload, 0, &["has written ./app/upload only in the cluster"]);

    shop.ok("wharf exec app -- sh -c 'echo later >/app/dump.sql'; wharf up -d");

    shop.ok("wharf exec app -- sh -c 'echo theirs >/app/main.py'; echo mine >app/main.py");
    for command in ["wharf up -d --dry-run", "wharf up -d"] {
        shop.says(command, 1, &["main.py"]);
    }
    assert_eq!(shop.ok("wharf exec app -- cat /app/main.py; cat app/main.py"), "theirs\nmine\n");
    hosts.end();
}

#[test]
fn a_deploy_fails_if_the_stopping_program_overwrites_an_edited_file() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        r#"
  app:
    <<: *idle
    stop_grace_period: 1m
    command: [sh, -c, 'trap "echo saved >/app/settings.py; exit" TERM; touch /tmp/up; sleep 9999 & wait']
    volumes: ['./app:/app']
x-wharf: {folders: cluster}"#,
    );
    shop.ok("mkdir app; echo one >app/settings.py; wharf up -d; wharf exec app -- sh -c 'echo 1 >/app/data'");
    shop.wait_for("wharf volume ls", "dir--app");
    shop.says("echo two >app/settings.py; wharf up -d", 1, &["without your changes of", "settings.py"]);
    hosts.end();
}

#[test]
fn two_services_share_a_writable_folder_from_their_start() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    let service = "{<<: *brief, volumes: ['./files:/files']}";
    shop.write(&format!("\n  app: {service}\n  worker: {service}\nx-wharf: {{folders: cluster}}"));
    shop.ok("mkdir files; touch files/logo.png; wharf up -d; wharf exec app -- sh -c 'echo >/files/upload'");
    shop.ok("wharf exec worker -- cat /files/upload");
    hosts.end();
}

#[test]
fn the_replicas_of_a_service_share_a_writable_folder_from_their_start() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  app: {<<: *brief, scale: 3, volumes: ['./files:/files']}\nx-wharf: {folders: cluster}");
    shop.ok("mkdir files; touch files/logo.png; wharf up -d");
    let nodes = shop.nodes("app");
    assert!(["host-1 host-1 host-1", "host-2 host-2 host-2"].contains(&nodes.as_str()), "{nodes}");
    hosts.end();
}

#[test]
fn a_single_file_of_a_host_is_backed_up_without_its_neighbours() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  app: {<<: *brief, volumes: ['/srv/app/site.db:/data/site.db']}");
    shop.ok("mkdir /srv/app; echo one | tee /srv/app/site.db >/srv/app/private; wharf up -d");
    shop.ok(SET_UP_BACKUPS);
    let volume = shop.ok("wharf volume ls -q | tr -d '\\n'");
    shop.says(&format!("wharf backup files {volume} | grep private"), 1, &[]);

    shop.ok(&format!("echo two >/srv/app/site.db; wharf backup restore {volume} --yes"));
    shop.wait_for("wharf exec app -- cat /data/site.db", "one");
    hosts.end();
}

#[test]
fn a_single_file_of_a_project_returns_to_its_place_with_the_folder_beside_it() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  app: {<<: *brief, volumes: ['./data:/data', './acme.json:/acme.json']}\nx-wharf: {folders: host}");
    shop.ok("mkdir data; echo one | tee acme.json >data/a; chmod 640 acme.json; wharf up -d");
    shop.ok(SET_UP_BACKUPS);
    for damage in ["echo longer | tee acme.json >data/a", "rm acme.json data/a"] {
        shop.ok(&format!("{damage}; wharf backup restore $(wharf volume ls -q) --yes"));
        shop.wait_for("wharf exec app -- cat /data/a /acme.json | xargs", "one one");
        assert_eq!(shop.ok("cat acme.json; stat -c %a acme.json"), "one\n640\n");
    }
    hosts.end();
}

#[test]
fn the_servers_return_from_the_destination_of_the_backups() {
    let hosts = Hosts::start(1);
    let (host, shop) = (hosts.host(1), Project::on(hosts.host(1)));
    shop.write("\n  db: {<<: *brief, volumes: ['data:/data']}\nvolumes: {data: }");
    shop.ok(&format!("wharf up -d; {SET_UP_BACKUPS}; wharf exec db -- sh -c 'echo newer >/data/a'"));

    host.stop("server");
    host.sh("rm -r /var/lib/wharf/server");
    shop.ok(&format!(
        "wharf cluster restore $TMPDIR/backups --backup-key $TMPDIR/key --advertise {FIRST_SERVER}"
    ));
    host.start("server");
    hosts.wait_until_up();
    shop.wait_for("wharf exec db -- cat /data/a", "newer");
    hosts.end();
}

#[test]
fn compose_keys_keep_images_from_being_pulled_and_logs_from_being_stored() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  app: {<<: *brief, image: 'localhost:5000/absent:1', pull_policy: never}");
    shop.says("wharf up -d", 1, &["never"]);

    let command = "command: sh -c 'echo card-$$((40+2)); echo >/done; exec sleep 9999'";
    shop.write(&format!("\n  app:\n    <<: *brief\n    logging: {{driver: none}}\n    {command}"));
    shop.ok("wharf up -d");
    shop.wait_for("wharf exec app -- cat /done && echo printed", "printed");
    shop.says("wharf logs app 2>&1 | grep card-42", 1, &[]);
    hosts.end();
}

#[test]
fn a_tracked_file_gets_the_mode_of_git_and_not_that_of_its_checkout() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  app: {<<: *brief, volumes: ['./conf:/conf']}\nx-wharf: {folders: cluster}");
    shop.ok(
        "mkdir conf; echo a | tee conf/own >conf/my.cnf; chmod 666 conf/*; git init -q; git add conf/my.cnf",
    );
    shop.ok("wharf up -d");
    assert_eq!(shop.ok("wharf exec app -- busybox stat -c %a /conf/my.cnf /conf/own"), "644\n666\n");
    hosts.end();
}
