//! Volumes that a manifest names outlive replicas and services, and are never replaced by empty ones.

use std::{fs, path::Path, time::Duration};

use serde_json::Value;
use tests::{Cluster, images::start_with_busybox, wait_for};

const MANIFEST: &str = "\
apiVersion: wharf/v1
kind: Service
metadata: {name: db}
spec:
  image: box:1
  command: [/bin/sleep, '1000']
  user: '1234:5678'
  stopGrace: 0s
  update: {minReady: 0s, watch: 0s}
  mounts: [{target: /data, volume: db-data}]
";

fn sh(cluster: &Cluster, target: &str, script: &str) -> String {
    cluster.ok(&["exec", target, "--", "/bin/sh", "-c", script]).trim().to_owned()
}

fn apply(cluster: &Cluster, manifest: &str) {
    let applied = cluster.apply("db", manifest);
    assert_eq!(applied.code, 0, "{applied:#?}");
}

#[test]
fn data_outlives_replicas_revisions_and_services() {
    let cluster = start_with_busybox();
    apply(&cluster, MANIFEST);
    // The user of the container owns the new volume.
    assert_eq!(sh(&cluster, "db", "echo rows >/data/table; stat -c '%u:%g %a' /data"), "1234:5678 755");
    let changed = MANIFEST.replace("stopGrace: 0s", "stopGrace: 0s\n  env: {NEW: revision}");
    apply(&cluster, &changed);
    assert_eq!(sh(&cluster, "db", "echo $NEW; cat /data/table"), "revision\nrows");

    // Each slot has its own data.
    apply(&cluster, &changed.replace("spec:\n", "spec:\n  replicas: 2\n"));
    assert_eq!(sh(&cluster, "db.2", "ls /data; echo other >/data/table"), "");
    let names = cluster.ok(&["volume", "ls", "-o", "name"]);
    assert_eq!(names, "db-data.1\ndb-data.2\n");
    let ambiguous = cluster.wharf(&["volume", "describe", "db-data"]);
    assert!(ambiguous.stderr.contains("name one of them: db-data.1, db-data.2"), "{ambiguous:#?}");

    // Another service cannot write to it, and nobody deletes it while it is in use.
    let other = cluster.apply("other", &MANIFEST.replace("name: db}", "name: other}"));
    assert!(other.stderr.contains("service db uses it; write `shared: true`"), "{other:#?}");
    let refused = cluster.wharf(&["volume", "rm", "db-data.1"]);
    assert!(refused.stderr.contains("is in use by service db"), "{refused:#?}");

    cluster.ok(&["delete", "db", "--wait"]);
    let listed: Value = serde_json::from_str(&cluster.ok(&["volume", "ls", "-o", "json"])).expect("JSON");
    assert_eq!((&listed[0]["service"], &listed[0]["state"]), (&Value::Null, &"unused".into()));
    apply(&cluster, &MANIFEST.replace("name: db}", "name: other}"));
    assert_eq!(sh(&cluster, "other", "cat /data/table"), "rows");

    cluster.ok(&["delete", "other", "--wait"]);
    cluster.ok(&["volume", "rm", "db-data.1"]);
    let repeated = cluster.wharf(&["volume", "rm", "db-data.1"]);
    assert!(repeated.stderr.contains("for good; nothing was changed"), "{repeated:#?}");
    cluster.ok(&["volume", "rm", "--now", "db-data.1", "db-data.2"]);
    let folder = cluster.data().join("agent/volumes");
    wait_for("the data to be deleted", Duration::from_secs(30), || {
        let left: Vec<_> =
            fs::read_dir(&folder).expect("the folder").flatten().map(|entry| entry.file_name()).collect();
        if left.iter().all(|name| name.as_encoded_bytes().starts_with(b".")) { Ok(()) } else { Err(left) }
    });
    cluster.end();
}

#[test]
fn a_volume_belongs_to_the_main_container_until_its_owner_is_changed() {
    let cluster = start_with_busybox();
    let init =
        "{name: check, image: 'box:1', command: [/bin/echo], mounts: [{target: /bin/data, volume: db-data}]}";
    let first = format!("{MANIFEST}  initContainers: [{init}]\n");
    apply(&cluster, &first);
    let owners = || sh(&cluster, "db", "echo row >>/data/table && stat -c %u:%g /data /data/table");
    assert_eq!(owners(), "1234:5678\n1234:5678");

    let changed = first
        .replace("1234:5678", "7:8")
        .replace("/data, volume: db-data}]\n", "/data, volume: db-data, owner: '7:8'}]\n");
    let failed = cluster.apply("db", &changed.replace("/bin/sleep", "/bin/missing"));
    assert_eq!(failed.code, 3, "{failed:#?}");
    assert_eq!(owners(), "1234:5678\n1234:5678", "the rollback returns the files");
    apply(&cluster, &changed);
    assert_eq!(owners(), "7:8\n7:8");
    cluster.end();
}

#[test]
fn a_backup_after_a_command_has_its_result_and_stops_nothing() {
    let cluster = start_with_busybox();
    apply(&cluster, &MANIFEST.replace("spec:\n", "spec:\n  replicas: 2\n"));
    let before = cluster.pids("db");
    let archive = cluster.folder().join("db.tar.zst").display().to_string();
    let back_up =
        |command: &str| cluster.wharf(&["volume", "backup", "db-data.2", &archive, "--after", command]);
    let failed = back_up("echo locked; exit 3");
    assert_eq!((failed.code, failed.stdout.as_str()), (1, ""), "{failed:#?}");
    assert!(
        failed.stderr.starts_with("locked\n")
            && failed.stderr.contains("failed with exit code 3 in container main of db.2")
            && failed.stderr.contains("nothing was backed up"),
        "{failed:#?}"
    );
    assert!(!Path::new(&archive).exists());

    let done = back_up("echo dumped >/data/dump; echo saved $WHARF_SLOT");
    assert_eq!((done.code, done.stdout.as_str()), (0, ""), "{done:#?}");
    assert!(done.stderr.starts_with("saved 2\n"), "{done:#?}");
    assert_eq!(cluster.pids("db"), before);
    cluster.ok(&["volume", "restore", "db-data.1", &archive]);
    // The replica starts again with the restored data.
    wait_for("the restored data", Duration::from_secs(30), || {
        let read = cluster.wharf(&["exec", "db.1", "--", "/bin/cat", "/data/dump"]);
        if read.stdout == "dumped\n" { Ok(()) } else { Err(read) }
    });
    cluster.end();
}

/// The disk of a volume is not mounted after a boot.
#[test]
fn a_missing_volume_is_not_created_again() {
    let cluster = start_with_busybox();
    apply(&cluster, MANIFEST);
    sh(&cluster, "db", "echo rows >/data/table");
    cluster.ok(&["scale", "db", "0", "--wait"]);
    let (folder, away) = (cluster.data().join("agent/volumes"), cluster.folder().join("disk"));
    fs::rename(&folder, &away).expect("the volumes are moved away");
    fs::create_dir(&folder).expect("an empty mount point");
    cluster.ok(&["scale", "--no-wait", "db", "1"]);
    wait_for("the reason", Duration::from_secs(30), || {
        let described = cluster.ok(&["describe", "db"]);
        if described.contains("is its disk mounted?") { Ok(()) } else { Err(described) }
    });
    fs::remove_dir(&folder).expect("the mount point is empty");
    fs::rename(&away, &folder).expect("the volumes return");
    wait_for("the data", Duration::from_secs(60), || {
        let read = cluster.wharf(&["exec", "db", "--", "/bin/cat", "/data/table"]);
        if read.stdout == "rows\n" { Ok(()) } else { Err(read) }
    });
    cluster.end();
}

/// A failed update has damaged the data, and a person decides what to do.
#[test]
fn a_restore_repairs_a_service_whose_rollout_is_paused() {
    let cluster = start_with_busybox();
    let probe = "health: {readiness: {exec: {command: [/bin/test, -f, /data/table]}}}";
    let update =
        format!("update: {{minReady: 0s, watch: 0s, healthyDeadline: 3s, onFailure: pause}}\n  {probe}");
    let manifest = MANIFEST.replace("update: {minReady: 0s, watch: 0s}", &update);
    assert_eq!(cluster.apply("db", &manifest).code, 4, "the rollout is paused");
    let (folder, archive) = (cluster.folder().join("content"), cluster.folder().join("content.tar"));
    fs::create_dir(&folder).expect("a folder");
    fs::write(folder.join("table"), "rows").expect("a file");
    let mut tar = tar::Builder::new(fs::File::create(&archive).expect("an archive"));
    tar.append_dir_all(".", &folder).and_then(|()| tar.finish()).expect("an archive");
    cluster.ok(&["volume", "restore", "db-data", archive.to_str().expect("UTF-8")]);
    wait_for("the service", Duration::from_secs(60), || {
        let read = cluster.wharf(&["exec", "db", "--", "/bin/cat", "/data/table"]);
        if read.stdout == "rows" { Ok(()) } else { Err(read) }
    });
    cluster.end();
}
