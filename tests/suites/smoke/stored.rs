//! This version opens the data that each release has stored. `40a9523/make` and `record` describe the data.
//!
//! Hosts with certificates get the date on which the data was recorded, so that these never expire.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    process::Command,
    time::Duration,
};

use tests::{Cluster, Hosts, cluster::output_of, host::Host, hosts::FIRST_SERVER, http, wait_for};

const SOON: Duration = Duration::from_secs(60);
const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/releases");
/// 2026-12-27, the day after `40a9523/make` ran.
const AFTER_FIRST_RELEASE: i64 = 1_798_329_600;
/// 2015-01-01 at 13:00 UTC, an hour after the time in `record`.
const AFTER_RECORDING: i64 = 1_420_117_200;

#[test]
fn log_ledger_and_images_of_the_first_release_are_opened() {
    let mut cluster = Cluster::prepare(&[]);
    let mut tar = Command::new("tar");
    tar.args(["--xattrs", "--numeric-owner", "-xf", &format!("{FOLDER}/40a9523/data.tar.gz"), "-C"]);
    let unpacked = output_of(tar.arg(cluster.folder()));
    assert_eq!(unpacked.code, 0, "{unpacked:#?}");
    cluster.resume();
    let wait_for_version = |version: &str| {
        wait_for(&format!("two replicas of the {version} version"), SOON, || {
            let script = "/busybox cat /message; echo $VERSION";
            let seen = ["web.1", "web.2"]
                .map(|slot| cluster.wharf(&["exec", slot, "--", "/busybox", "sh", "-c", script]));
            let expected = format!("stored in an image\n{version}\n");
            if seen.iter().all(|output| output.stdout == expected) { Ok(()) } else { Err(seen) }
        });
    };
    wait_for_version("second");
    assert_eq!(cluster.service("web")["metadata"]["labels"]["team"], "shop");
    let nodes = cluster.ok(&["get", "nodes", "-o", "json"]);
    let nodes: serde_json::Value = serde_json::from_str(&nodes).expect("JSON of nodes");
    assert_eq!(nodes.as_array().map(Vec::len), Some(1), "the agent has kept its identity: {nodes:#}");
    assert_eq!(nodes[0]["labels"]["disk"], "ssd");
    cluster.ok(&["rollout", "undo", "web", "--wait"]);
    wait_for_version("first");
    cluster.end();
}

#[test]
fn backup_of_the_first_release_is_restored() {
    let hosts = host_with("40a9523", &["backup", "backup.key"], AFTER_FIRST_RELEASE);
    let host = hosts.host(1);
    // Git does not keep the permissions of the key.
    host.sh("chmod 600 /srv/backup.key");
    restore(host);
    start_server(&hosts);
    assert_eq!(host.ok(&["get", "services", "web", "-o", "jsonpath={.spec.env.VERSION}"]).trim(), "first");
    let tokens = host.ok(&["token", "ls"]);
    assert!(tokens.lines().any(|line| line.starts_with("ci ") && line.contains("viewer")), "{tokens}");
}

#[test]
fn disk_of_b29c28ed_is_opened() {
    check("b29c28ed", Server::Kept, &[check_services]);
}

#[test]
fn backup_of_b29c28ed_is_restored() {
    check("b29c28ed", Server::Restored, &[check_services]);
}

#[test]
fn disk_of_b0025df5_is_opened() {
    check("b0025df5", Server::Kept, CHECKS_OF_B0025DF5);
}

#[test]
fn backup_of_b0025df5_is_restored() {
    check("b0025df5", Server::Restored, CHECKS_OF_B0025DF5);
}

#[test]
fn disk_of_588be823_is_opened() {
    check("588be823", Server::Kept, &[CHECKS_OF_B0025DF5, &[check_wiki, check_off_site_backups]].concat());
}

#[test]
fn backup_of_588be823_is_restored() {
    check("588be823", Server::Restored, &[CHECKS_OF_B0025DF5, &[check_wiki]].concat());
}

#[test]
fn off_site_backup_of_588be823_is_recovered_by_a_new_cluster() {
    check_recovery("588be823", &[]);
}

#[test]
fn disk_of_980c03c4_is_opened() {
    check(
        "980c03c4",
        Server::Kept,
        &[CHECKS_OF_B0025DF5, &[check_wiki, check_forum, check_off_site_backups]].concat(),
    );
}

#[test]
fn backup_of_980c03c4_is_restored() {
    check("980c03c4", Server::Restored, &[CHECKS_OF_B0025DF5, &[check_wiki, check_forum]].concat());
}

#[test]
fn off_site_backup_of_980c03c4_is_recovered_by_a_new_cluster() {
    check_recovery("980c03c4", &[]);
}

#[test]
fn disk_of_3e400d4b_is_opened() {
    let own: &[fn(&Host)] =
        &[check_wiki, check_forum, check_off_site_backups, check_undos, check_staged_release];
    check("3e400d4b", Server::Kept, &[CHECKS_OF_B0025DF5, own].concat());
}

#[test]
fn backup_of_3e400d4b_is_restored() {
    check(
        "3e400d4b",
        Server::Restored,
        &[CHECKS_OF_B0025DF5, &[check_wiki, check_forum, check_undos, check_staged_release]].concat(),
    );
}

#[test]
fn off_site_backup_of_3e400d4b_is_recovered_by_a_new_cluster() {
    check_recovery("3e400d4b", &[]);
}

#[test]
fn disk_of_3711edc1_is_opened() {
    let own: &[fn(&Host)] =
        &[check_wiki, check_forum, check_failover, check_host_folder, check_undos, check_aborted_release];
    check("3711edc1", Server::Kept, &[CHECKS_OF_B0025DF5, own, &[check_off_site_backups]].concat());
}

#[test]
fn backup_of_3711edc1_is_restored() {
    let own: &[fn(&Host)] = &[check_wiki, check_forum, check_failover, check_undos, check_aborted_release];
    check("3711edc1", Server::Restored, &[CHECKS_OF_B0025DF5, own].concat());
}

#[test]
fn off_site_backup_of_3711edc1_is_recovered_by_a_new_cluster() {
    check_recovery(
        "3711edc1",
        &[check_failover, |_| wait_for_answer(8089, "/data/queue", "in the backup\n")],
    );
}

#[test]
fn disk_of_7b4dabc3_is_opened() {
    let own: &[fn(&Host)] = &[check_host_folder, check_off_site_backups];
    check("7b4dabc3", Server::Kept, &[CHECKS_OF_B0025DF5, CHECKS_OF_7B4DABC3, own].concat());
}

#[test]
fn backup_of_7b4dabc3_is_restored() {
    check("7b4dabc3", Server::Restored, &[CHECKS_OF_B0025DF5, CHECKS_OF_7B4DABC3].concat());
}

#[test]
fn off_site_backup_of_7b4dabc3_is_recovered_by_a_new_cluster() {
    check_recovery("7b4dabc3", &[check_failover, check_scaling_and_sleep, check_visitors]);
}

fn check_recovery(release: &str, checks: &[fn(&Host)]) {
    let hosts = host_with(release, &["data.tar.gz"], AFTER_RECORDING);
    let host = hosts.host(1);
    host.sh("tar -xf /srv/data.tar.gz srv/offsite srv/recovery.key && mkdir /srv/journal");
    host.found_cluster();
    host.ok(&["node", "label", "host-1", "disk=ssd"]);
    host.sh("wharf backup recover-cluster /srv/offsite --key /srv/recovery.key --yes");
    wait_for_answer(8080, "/", "second, a secret, a config, pushed image\n");
    wait_for_answer(8082, "/data/posts", "a post\n");
    wait_for_answer(8083, "/pages/start", "a page of the project\n");
    wait_for_answer(8084, "/wiki.conf", "a setting\n");
    for path in WRITTEN_BY_THE_WIKI {
        wait_for_answer(8083, path, "in the backup\n");
    }
    checks.iter().for_each(|check| check(host));
    hosts.end();
}

const CHECKS_OF_B0025DF5: &[fn(&Host)] =
    &[check_services, check_routes, check_jobs, check_project, check_receiver];
const CHECKS_OF_7B4DABC3: &[fn(&Host)] = &[
    check_wiki,
    check_forum,
    check_failover,
    check_undos,
    check_aborted_release,
    check_scaling_and_sleep,
    check_visitors,
    check_logs,
    check_login,
];
/// A file in a folder of the project, in a folder of the host, and in the `VOLUME` of the image.
const WRITTEN_BY_THE_WIKI: [&str; 3] = ["/pages/new", "/media/new", "/uploads/new"];

/// The origin of the server's state. The agent always keeps its files.
enum Server {
    Kept,
    Restored,
}

fn check(release: &str, server: Server, checks: &[fn(&Host)]) {
    let hosts = host_with(release, &["data.tar.gz"], AFTER_RECORDING);
    let host = hosts.host(1);
    host.sh("tar --xattrs --xattrs-include='*' --numeric-owner -xf /srv/data.tar.gz");
    host.start("agent");
    // The ledger, the images and the stored values suffice, without a server.
    wait_for_answer(8080, "/", "second, a secret, a config, pushed image\n");
    match server {
        Server::Kept => assert_ne!(host.sh("find /var/lib/wharf/server -name '*.snapshot'"), ""),
        Server::Restored => restore(host),
    }
    start_server(&hosts);
    hosts.wait_until_up();
    checks.iter().for_each(|check| check(host));
    hosts.end();
}

/// Boots a host that has these files of a release in `/srv`.
fn host_with(release: &str, files: &[&str], time: i64) -> Hosts {
    let mut hosts = Hosts::unjoined(1);
    hosts.host_mut(1).set_clock(time);
    for file in files {
        fs::copy(format!("{FOLDER}/{release}/{file}"), hosts.host(1).path("/srv").join(file))
            .expect("a copy");
    }
    hosts
}

fn restore(host: &Host) {
    host.sh("rm -rf /var/lib/wharf/server");
    host.ok(&[
        "cluster",
        "restore",
        "/srv/backup",
        "--backup-key",
        "/srv/backup.key",
        "--advertise",
        FIRST_SERVER,
    ]);
}

fn start_server(hosts: &Hosts) {
    hosts.host(1).start("server");
    wait_for("the newest feature level", SOON, || {
        let status = hosts.cluster.wharf(&["cluster", "status"]);
        if status.stdout.contains(&format!("level    {}\n", model::FeatureLevel::NEWEST.0)) {
            Ok(())
        } else {
            Err(status)
        }
    });
}

/// Waits until a client outside of the host gets this answer from a published port.
#[track_caller]
fn wait_for_answer(port: u16, path: &str, expected: &str) {
    wait_for(expected, SOON, || match http::get_at([10, 77, 0, 11].into(), port, path) {
        Ok(body) if body == expected => Ok(()),
        other => Err(other),
    });
}

#[track_caller]
fn wait_for_output(host: &Host, script: &str, expected: &str) {
    wait_for(expected, SOON, || match host.sh(&format!("{script} 2>&1 || true")) {
        output if output.contains(expected) => Ok(()),
        output => Err(output),
    });
}

/// Checks that the stored objects equal the file from which the release has created them, except for the
/// defaults that have changed since. Those restart nothing.
#[track_caller]
fn check_unchanged(host: &Host, file: &str) {
    const EXPECTED: [&str; 9] = [
        "next runs: ",
        " is unchanged",
        " will be changed, without a new revision",
        "spec.failOpen: false -> true",
        "spec.imageVolumes: discard -> keep",
        "spec.update.minReady: 5s -> ",
        "spec.update.order: start-first -> auto",
        "spec.update.watch: 0s -> 10s",
        "timeouts.response: 1m -> 10m",
    ];
    let plan = host.ok(&["diff", "-f", file]);
    let is_expected = |line: &str| EXPECTED.iter().any(|text| line.contains(text));
    assert!(!plan.is_empty() && plan.lines().all(is_expected), "{plan}");
}

fn check_services(host: &Host) {
    check_unchanged(host, "/srv/services.yaml");
    // The token connects with TLS.
    let labels = host.sh("WHARF_TOKEN=$(cat /srv/token) wharf get nodes -o 'jsonpath={[*].labels.disk}'");
    assert_eq!(labels.trim(), "ssd");
    host.ok(&["rollout", "undo", "web", "--wait"]);
    wait_for_answer(8080, "/", "first, a secret, a config, pushed image\n");
    host.ok(&["rollout", "restart", "db", "--wait"]);
    wait_for_answer(8081, "/rows", "in the backup\nafter the backup\n");
    host.ok(&["volume", "restore", "db", "/srv/db.tar.zst"]);
    wait_for_answer(8081, "/rows", "in the backup\n");
}

fn check_routes(host: &Host) {
    check_unchanged(host, "/srv/routes.yaml");
    assert_eq!(host.ok(&["proxy", "ca"]), host.sh("cat /srv/ca.pem"));
    for name in ["local.test", "own.test", "acme.example.com"] {
        let request = format!("printf 'GET /message HTTP/1.0\\r\\nHost: {name}\\r\\n\\r\\n'");
        let client = format!("openssl s_client -ign_eof -connect 127.0.0.1:443 -servername {name}");
        let certificate = host.sh(&format!("cat /srv/{name}.pem"));
        wait_for(&format!("an answer of {name} with its stored certificate"), SOON, || {
            let seen = host.sh(&format!("{request} | {client} || true"));
            if seen.contains(&certificate) && seen.contains("loaded image") { Ok(()) } else { Err(seen) }
        });
    }
}

fn check_jobs(host: &Host) {
    check_unchanged(host, "/srv/jobs.yaml");
    let log = host.ok(&["logs", "import", "--run", "1"]);
    assert!(log.contains("run 1"), "{log}");
    host.ok(&["job", "run", "import", "--wait"]);
    assert_eq!(host.sh("cat /srv/journal/import"), "run 1\nrun 2\n");
    let nightly = host.ok(&["describe", "nightly"]);
    assert!(nightly.contains("2015-01-02"), "{nightly}");
}

fn check_project(host: &Host) {
    wait_for_answer(8082, "/title", "a file of the project\n");
    host.sh("cd /srv/blog && echo edited >title.conf && wharf apply --wait -f compose.yaml");
    wait_for_answer(8082, "/title", "edited\n");
    wait_for_answer(8082, "/data/posts", "a post\n");
    check_unchanged(host, "/srv/blog/compose.yaml");
}

/// Checks that written files survive two deploys, that edits of the project arrive, and that only deploys run scripts.
fn check_wiki(host: &Host) {
    let check_written_files = || {
        for path in WRITTEN_BY_THE_WIKI {
            wait_for_answer(8083, path, "in the backup\nafter the backup\n");
        }
    };
    check_written_files();
    wait_for_answer(8084, "/wiki.conf", "a setting\n");
    assert_eq!(host.sh("cat /srv/runs/migrate /srv/runs/seed"), "migrate\nseed\n");

    host.ok(&["apply", "--wait", "-f", "/srv/wiki/compose.yaml"]);
    check_unchanged(host, "/srv/wiki/compose.yaml");
    check_written_files();
    wait_for_answer(8083, "/pages/help/index", "another page of the project\n");

    host.sh("cd /srv/wiki && echo edited | tee wiki.conf pages/start && wharf apply --wait -f compose.yaml");
    wait_for_answer(8083, "/pages/start", "edited\n");
    wait_for_answer(8084, "/wiki.conf", "edited\n");
    check_written_files();
}

/// Checks a member, a hook, a container's own files, a route's rule, a mail receiver, the timeline and a deleted volume.
fn check_forum(host: &Host) {
    check_unchanged(host, "/srv/forum/compose.yaml");
    wait_for_answer(8086, "/data/topics", "a topic\n");
    wait_for_answer(8085, "/hook", "a hook\n");
    wait_for_answer(8085, "/kept", "outside of volumes\n");
    let visit = "curl -sS --noproxy '*' --cacert /srv/ca.pem --resolve forum.test:443:127.0.0.1 https://forum.test/old";
    assert_eq!(host.sh(visit), "loaded image\n");
    host.sh("wharf notify ls | grep ^mail && wharf events -n forum --timeline | grep forum");
    // A restored cluster starts no empty volume beside that copy, because it may have been adopted after the backup.
    host.sh("cd /srv/notes && { wharf up -d || [ $? = 6 ]; } && wharf volume adopt notes");
    wait_for_answer(8087, "/data/notes", "a deleted note\n");
}

/// Checks that undos follow the stored history. Level 24 wrote it without the marks for returns and for new secrets.
fn check_undos(host: &Host) {
    let runs = |namespace: &str, expected: &str| {
        let seen = host.sh(&format!("wharf exec {namespace}/web -- /busybox sh -c 'echo $VERSION $KEY'"));
        assert_eq!(seen.trim(), expected, "{namespace}");
    };
    host.ok(&["rollout", "undo", "returned/web", "--wait"]);
    runs("returned", "v1 revoked");
    host.ok(&["rollout", "undo", "--release", "-n", "rotated", "--wait"]);
    runs("rotated", "v1 fresh");
}

/// Level 24 had closed the release at its pause, so the abort of its canary has left the worker alone.
fn check_staged_release(host: &Host) {
    host.sh("wharf rollout history -n staged | grep staged && wharf rollout undo --release -n staged --wait");
    check_aborted_release(host);
}

fn check_aborted_release(host: &Host) {
    assert_eq!(host.sh("wharf exec staged/worker -- /busybox sh -c 'echo $VERSION'").trim(), "v2");
}

/// Checks that a writer with `failover` gets its lease, and keeps its data and its setting.
fn check_failover(host: &Host) {
    wait_for_answer(8088, "/data/entries", "an entry\n");
    host.sh("wharf get services accounts/app -o yaml | grep 'maxBackupAge: 10m'");
}

/// Checks that a project with `folders: host` keeps its folder, and that its backup is restored into it.
fn check_host_folder(host: &Host) {
    check_unchanged(host, "/srv/broker/compose.yaml");
    wait_for_answer(8089, "/data/queue", "in the backup\nafter the backup\n");
    host.sh("echo edited >/srv/broker/data/topics");
    wait_for_answer(8089, "/data/topics", "edited\n");
    host.sh("wharf backup restore broker/host--srv--broker--data --yes");
    assert_eq!(
        host.sh("cat /srv/broker/data/queue /srv/broker/data/topics"),
        "in the backup\na file of the host\n"
    );
}

/// Checks that a service keeps the number that scaling has chosen, and that a visitor wakes the sleeping one.
fn check_scaling_and_sleep(host: &Host) {
    wait_for_output(host, "wharf exec sites/scaled.3 -- /busybox cat /www/index.html", "a site\n");
    wait_for_answer(8090, "/", "a site\n");
    wait_for_output(host, "wharf ps sites/sleeper", "asleep");
    wait_for_answer(8090, "/", "a site\n");
}

/// Checks the domain of a customer with its certificate, a block, a rate limit and an error page.
fn check_visitors(host: &Host) {
    let visit = |name: &str| {
        format!("curl -sS --noproxy '*' --insecure --resolve {name}:443:127.0.0.1 https://{name}/")
    };
    wait_for_output(host, &visit("customer.example.org"), "a site\n");
    let certificate = host.sh("tar -xOf /srv/data.tar.gz srv/customer.example.org.pem");
    let client = "openssl s_client -connect 127.0.0.1:443 -servername customer.example.org </dev/null";
    wait_for_output(host, client, &certificate);
    // The proxy's process has the real date, at which the block has ended.
    host.sh("wharf proxy blocks -n sites | grep '127.0.0.7 .* 2015-01-02'");
    wait_for_output(host, &visit("limited.test"), "our own 429\n");
}

/// Checks the lines of the oldest replica, which its node has archived.
fn check_logs(host: &Host) {
    wait_for_output(host, "wharf logs logged --search deploy", "line of deploy 1\n");
}

/// Checks that a person is still signed in, with the role of their rule.
fn check_login(host: &Host) {
    host.sh(
        "export HOME=/srv/ada; wharf context ls | grep 10.77.0.11 && wharf get nodes && ! wharf scale web 0",
    );
    host.sh("wharf oidc ls | grep ^ops");
}

/// Restores a volume from the release's backup, and adds a backup to its repository.
fn check_off_site_backups(host: &Host) {
    host.sh("wharf backup restore blog/posts --as copy/posts");
    assert_eq!(host.sh("wharf volume cp copy/posts posts /srv/copy >&2 && cat /srv/copy/posts"), "a post\n");
    host.ok(&["backup", "now"]);
    host.ok(&["backup", "check"]);
}

/// Checks the two secrets of the webhook: its address and the key of its signatures.
fn check_receiver(host: &Host) {
    let listener = TcpListener::bind("10.77.0.1:9000").expect("the address of the webhook");
    let (sender, requests) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().map(BufReader::new) {
            let head: Vec<String> =
                (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let mut body = vec![0; header(&head, "content-length").parse().expect("a number")];
            stream.read_exact(&mut body).expect("a body");
            let _ = sender.send((head, body));
            let _ = stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n");
        }
    });
    host.ok(&["notify", "test", "ops"]);
    let (head, body) = requests.try_recv().expect("a request");
    assert_eq!(head[0], "POST /secret-path HTTP/1.1");
    let prefix = format!("{}.{}.", header(&head, "webhook-id"), header(&head, "webhook-timestamp"));
    fs::write(host.path("/tmp/signed"), [prefix.as_bytes(), &body].concat()).expect("a file");
    let key = "cut -d _ -f 2 /srv/signing-secret | base64 -d | basenc --base16 -w 0";
    let signature = host.sh(&format!(
        "openssl mac -digest sha256 -macopt hexkey:$({key}) -binary -in /tmp/signed HMAC | base64"
    ));
    assert_eq!(header(&head, "webhook-signature"), format!("v1,{}", signature.trim()));
}

fn header<'a>(head: &'a [String], name: &str) -> &'a str {
    let found = head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    found.unwrap_or_else(|| panic!("no {name} in {head:?}"))
}
