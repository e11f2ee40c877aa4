//! Files are copied from and to a container without a program of its image.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::fd::OwnedFd;

use runtime::{ContainerId, Exec, ExecRequest, ExecStatus, ExecStdio, FileOperation};
use serde_json::{Value, json};
use tar::{Archive, Builder, Header};

use crate::Test;
use crate::fixture::{Host, await_some, read_log, spec};
use crate::userns::with_and_without;

pub(crate) const TESTS: &[Test] = &[
    ("files::archives_have_the_owners_of_the_container", archives_have_the_owners_of_the_container),
    ("files::links_are_resolved_inside_the_container", links_are_resolved_inside_the_container),
    (
        "files::the_user_of_the_application_replaces_a_powerless_root",
        the_user_of_the_application_replaces_a_powerless_root,
    ),
    ("files::an_operation_ends_with_its_container", an_operation_ends_with_its_container),
];

/// Starts a container whose script prints a line when it is ready.
fn start(host: &Host, spec: Value) -> ContainerId {
    let request = host.request_for(spec);
    host.start(&request);
    assert_eq!(await_some("the script", || read_log(&request.log.path).pop()), "ready");
    request.id
}

fn begin(host: &Host, id: &ContainerId, operation: FileOperation, stdin: OwnedFd, output: &File) -> Exec {
    let process = json!({ "user": { "uid": 0, "gid": 0 }, "args": ["unused"], "cwd": "/" });
    let [stdout, stderr] = [(); 2].map(|()| output.try_clone().unwrap().into());
    let stdio = ExecStdio::Fds { stdin, stdout, stderr };
    let request = ExecRequest { id: id.clone(), process: serde_json::from_value(process).unwrap(), stdio };
    host.runtime.operate_on_files(&request, operation).unwrap()
}

/// Returns the output of an operation, as an error if it has failed.
fn run(host: &Host, id: &ContainerId, operation: FileOperation, input: &[u8]) -> Result<Vec<u8>, String> {
    let [mut stdin, mut output] = [(); 2].map(|()| tempfile::tempfile().unwrap());
    stdin.write_all(input).and_then(|()| stdin.rewind()).unwrap();
    let status = begin(host, id, operation, stdin.into(), &output).status().unwrap();
    let mut bytes = Vec::new();
    output.rewind().and_then(|()| output.read_to_end(&mut bytes)).unwrap();
    if status == ExecStatus::Code(0) { Ok(bytes) } else { Err(String::from_utf8_lossy(&bytes).into_owned()) }
}

/// Writes a file with the mode 0644 and this owner.
fn put(host: &Host, id: &ContainerId, directory: &str, name: &str, uid: u64) -> Result<Vec<u8>, String> {
    let (mut archive, mut header) = (Builder::new(Vec::new()), Header::new_gnu());
    header.set_size(4);
    header.set_mode(0o644);
    header.set_uid(uid);
    header.set_gid(0);
    archive.append_data(&mut header, name, &b"text"[..]).unwrap();
    run(host, id, FileOperation::Unpack(directory.into()), &archive.into_inner().unwrap())
}

/// Returns the owner and the size of each entry in the archive of a directory's content.
fn list(host: &Host, id: &ContainerId, directory: &str) -> Result<BTreeMap<String, (u64, u64)>, String> {
    let bytes = run(host, id, FileOperation::Pack { directory: directory.into(), name: ".".into() }, &[])?;
    let mut archive = Archive::new(bytes.as_slice());
    let entries = archive.entries().unwrap().map(Result::unwrap);
    Ok(entries
        .map(|entry| {
            (entry.path().unwrap().display().to_string(), (entry.header().uid().unwrap(), entry.size()))
        })
        .collect())
}

fn archives_have_the_owners_of_the_container(host: &Host) {
    let script = "mkdir /data; cd /data; mkfifo fifo; echo 1 >own; chown 7 own; echo ready; exec sleep 1000";
    for spec in with_and_without(host, &["/bin/sh", "-c", script]) {
        let is_mapped = spec["linux"].get("uidMappings").is_some();
        let id = start(host, spec);
        put(host, &id, "/data", "sub/file", 33).unwrap();
        put(host, &id, "data", "foreign", 1_000_000).unwrap();
        let foreign = if is_mapped { 0 } else { 1_000_000 };
        let expected = [
            (".", (0, 0)),
            ("foreign", (foreign, 4)),
            ("own", (7, 2)),
            ("sub", (0, 0)),
            ("sub/file", (33, 4)),
        ];
        assert_eq!(
            list(host, &id, "/data").unwrap(),
            expected.map(|(name, entry)| (name.to_owned(), entry)).into()
        );
        let is_directory =
            |path: &str| run(host, &id, FileOperation::TestDirectory(path.into()), &[]).is_ok();
        assert_eq!(["/data", "/data/own", "/none"].map(is_directory), [true, false, false]);
        assert!(list(host, &id, "/none").unwrap_err().starts_with("/none: No such file or directory"));
    }
}

fn links_are_resolved_inside_the_container(host: &Host) {
    let outside = host.dir.path().join("outside-of-files");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("of-the-host"), "").unwrap();
    let path = outside.display();
    let script = format!(
        "mkdir -p {path}; ln -s {path} /absolute; ln -s ../../..{path} /relative; echo ready; exec sleep 1000"
    );
    for spec in with_and_without(host, &["/bin/sh", "-c", &script]) {
        let id = start(host, spec);
        for directory in ["/absolute".to_owned(), "/relative".to_owned(), format!("/../..{path}")] {
            put(host, &id, &directory, "file", 0).unwrap();
            assert_eq!(Vec::from_iter(list(host, &id, &directory).unwrap().into_keys()), [".", "file"]);
        }
        assert!(list(host, &id, "/proc/self/fd").unwrap_err().contains("No such file"));
    }
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
}

fn the_user_of_the_application_replaces_a_powerless_root(host: &Host) {
    let mut changed = spec(&["/bin/sh", "-c", "mkdir -m 700 /dev/shm/own; echo ready; exec sleep 1000"]);
    changed["process"]["user"] = json!({ "uid": 1000, "gid": 1000 });
    changed["process"]["capabilities"] = json!({ "bounding": [], "effective": [], "permitted": [] });
    let id = start(host, changed);
    put(host, &id, "/dev/shm/own", "file", 33).unwrap();
    assert_eq!(list(host, &id, "/dev/shm/own").unwrap()["file"], (1000, 4));
    assert!(put(host, &id, "/etc", "file", 0).unwrap_err().contains("Permission denied"));
}

fn an_operation_ends_with_its_container(host: &Host) {
    let id = start(host, spec(&["/bin/sh", "-c", "echo ready; exec sleep 1000"]));
    let (stdin, _open) = std::io::pipe().unwrap();
    let output = tempfile::tempfile().unwrap();
    let mut operation = begin(host, &id, FileOperation::Unpack("/tmp".into()), stdin.into(), &output);
    let first = host.runtime.pid(&id).unwrap().and_then(rustix::process::Pid::from_raw).unwrap();
    rustix::process::kill_process(first, rustix::process::Signal::KILL).unwrap();
    assert_eq!(operation.status().unwrap(), ExecStatus::Signal(9));
}
