//! `wharf run`: the streams and the exit code of its command, and that nothing outlives it.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Read, Write},
    process::{Child, Stdio},
    time::Duration,
};

use rustix::{
    process::Signal,
    pty::{self, OpenptFlags},
    termios::{Winsize, tcsetwinsize},
};
use tests::{
    Cluster,
    busybox::busybox_service,
    cluster::{output_with_stdin, signal},
    demo::ONE,
    jobs::{Jobs, expect},
    leftovers, wait_for,
};

const SOON: Duration = Duration::from_secs(60);
const NOT_RUN: i32 = 125;

/// Starts a client with the arguments before the command, and returns when its endless command runs.
fn start_endless(cluster: &Cluster, args: &[&str], stdin: Stdio) -> Child {
    let mut command =
        cluster.command(&[&["run"], args, &["--", "sh", "-c", "echo up; exec sleep 86399"]].concat());
    let mut client = command.stdin(stdin).stdout(Stdio::piped()).spawn().expect("the program runs");
    let mut line = String::new();
    BufReader::new(client.stdout.as_mut().expect("a pipe")).read_line(&mut line).expect("a line");
    assert_eq!(line, "up\n");
    client
}

fn exit_code(client: &mut Child) -> Option<i32> {
    wait_for("the client to end", SOON, || client.try_wait().expect("a child").ok_or("it runs")).code()
}

/// Waits until no process, job or log of a `wharf run` is left.
fn wait_until_gone(cluster: &Cluster) {
    wait_for("the run to be gone", SOON, || {
        let commands = leftovers::processes().into_iter().map(|process| process.command);
        let mut left: Vec<String> =
            commands.filter(|command| command.contains("wharf-idle") || command.contains("86399")).collect();
        let jobs = cluster.wharf(&["get", "jobs"]);
        left.extend((jobs.code != 0 || jobs.stdout.contains("run-")).then_some(jobs.stdout));
        let logs = fs::read_dir(cluster.data().join("agent/logs/default")).into_iter().flatten().flatten();
        left.extend(
            logs.map(|log| log.file_name().display().to_string()).filter(|name| name.starts_with("run-")),
        );
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
}

#[test]
fn command_has_the_streams_and_the_exit_code_of_the_client() {
    let cluster = Cluster::start();
    let jobs = Jobs::prepare(&cluster.socket());
    let ran = cluster.wharf(&[
        "run",
        "--rm",
        "-e",
        "A=42",
        "box:1",
        "--",
        "sh",
        "-c",
        "echo $A; echo bad >&2; exit 7",
    ]);
    assert_eq!((ran.code, ran.stdout.as_str(), ran.stderr.as_str()), (7, "42\n", "bad\n"));
    expect(
        &cluster.wharf(&["run", "name", "--image=box:1", "--restart=Never", "--", "echo", "said"]),
        0,
        &["said"],
    );
    expect(&cluster.wharf(&["run", "box:1", "--", "sh", "-c", "kill $$"]), 128 + 15, &[]);

    let text = "a line of input\n".repeat(100_000);
    let input = File::open(jobs.file(text.as_bytes())).expect("the file");
    let copied = output_with_stdin(&mut cluster.command(&["run", "-i", "box:1", "--", "cat"]), input.into());
    assert!(copied.code == 0 && copied.stdout == text, "{} bytes; {}", copied.stdout.len(), copied.stderr);

    // This image has neither a shell nor `sleep`.
    expect(&cluster.wharf(&["run", ONE]), 127, &["sh", "not found"]);
    expect(&cluster.wharf(&["run", "missing:1", "--", "true"]), NOT_RUN, &["missing:1"]);
    expect(&cluster.wharf(&["run", "-t", "box:1"]), NOT_RUN, &["requires a terminal"]);
    terminal_has_input_and_follows_the_size(&cluster);
    wait_until_gone(&cluster);
    cluster.end();
}

fn terminal_has_input_and_follows_the_size(cluster: &Cluster) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let mut master = File::from(pty::openpt(flags).expect("a terminal"));
    pty::unlockpt(&master).expect("it is unlocked");
    let slave = pty::ioctl_tiocgptpeer(&master, flags).expect("its other end");
    let size = |ws_row| Winsize { ws_row, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&master, size(30)).expect("a size");
    let script = "busybox stty size; read code; \
                  for i in $(busybox seq 300); do busybox stty size | busybox grep 40 && exit $code; sleep 0.1; done";
    let mut command = cluster.command(&["run", "-it", "box:1", "--", "sh", "-c", script]);
    let mut client = command.stdin(slave).stdout(Stdio::piped()).spawn().expect("the program runs");
    let mut output = BufReader::new(client.stdout.take().expect("a pipe"));
    let mut text = String::new();
    output.read_line(&mut text).expect("a line");
    assert_eq!(text, "30 100\r\n");
    master.write_all(b"5\n").expect("input");
    output.read_line(&mut text).expect("the echo of the input");
    tcsetwinsize(&master, size(40)).expect("a size");
    signal(client.id() as i32, Signal::WINCH);
    output.read_to_string(&mut text).expect("the output");
    assert_eq!(exit_code(&mut client), Some(5), "{text}");
}

#[test]
fn run_ends_with_its_client_its_agent_or_its_server() {
    let cluster = Cluster::start();
    Jobs::prepare(&cluster.socket());
    // The second command never reads its input, so all buffers between it and the client fill up.
    let endless_input = File::open("/dev/zero").expect("a device");
    for (args, stdin) in [(&["box:1"][..], Stdio::null()), (&["-i", "box:1"], endless_input.into())] {
        let mut client = start_endless(&cluster, args, stdin);
        let read = || fs::read_to_string(format!("/proc/{}/io", client.id())).expect("counters");
        let mut before = String::new();
        wait_for("the client to stop reading", SOON, || {
            let now = read().lines().next().unwrap_or_default().to_owned();
            if std::mem::replace(&mut before, now.clone()) == now { Ok(()) } else { Err(now) }
        });
        client.kill().expect("it is killed");
        client.wait().expect("it has ended");
        wait_until_gone(&cluster);
    }
    for daemon in ["agent", "server"] {
        let mut client = start_endless(&cluster, &["box:1"], Stdio::null());
        cluster.kill(daemon);
        assert_eq!(exit_code(&mut client), Some(NOT_RUN), "without the {daemon}");
        wait_until_gone(&cluster);
    }
    cluster.end();
}

#[test]
fn run_from_a_service_has_its_settings_and_is_none_of_its_replicas() {
    let cluster = Cluster::start();
    let jobs = Jobs::prepare(&cluster.socket());
    let web = |more: &str| {
        busybox_service("web", "sleep 1000", &format!("  replicas: 0\n  env: {{WORD: hello}}\n{more}"))
    };
    jobs.submit(&web(""));
    expect(
        &cluster.wharf(&["run", "--from", "web", "--", "sh", "-c", "echo $WORD $WHARF_RUN"]),
        0,
        &["hello 1"],
    );
    assert_eq!(jobs.wait_for_run("web", 1, "succeeded")["exitCode"], 0);
    expect(&cluster.wharf(&["run", "--from", "web", "--", "sh", "-c", "exit 3"]), 3, &[]);
    assert_eq!(jobs.wait_for_run("web", 2, "failed")["exitCode"], 3);
    expect(&cluster.wharf(&["run", "--from", "wep", "--", "id"]), NOT_RUN, &["web"]);

    let mut client = start_endless(&cluster, &["--from", "web"], Stdio::null());
    expect(&cluster.wharf(&["exec", "web", "--", "id"]), NOT_RUN, &["not running"]);
    expect(&cluster.wharf(&["exec", "web.1", "--", "id"]), NOT_RUN, &["no replica"]);
    client.kill().expect("it is killed");
    client.wait().expect("it has ended");
    jobs.wait_for_run("web", 3, "failed");
    wait_until_gone(&cluster);

    jobs.submit(&web("  placement: {nodes: {disk: ssd}}\n"));
    let mut client =
        cluster.command(&["run", "--from", "web", "--", "id"]).spawn().expect("the program runs");
    jobs.wait_for_run("web", 4, "active");
    signal(client.id() as i32, Signal::INT);
    assert_eq!(exit_code(&mut client), Some(130));
    jobs.wait_for_run("web", 4, "cancelled");
    for (run, sent, code) in [(5, Signal::TERM, 143), (6, Signal::HUP, 129)] {
        let mut client =
            cluster.command(&["run", "--from", "web", "--", "id"]).spawn().expect("the program runs");
        jobs.wait_for_run("web", run, "active");
        signal(client.id() as i32, sent);
        assert_eq!(exit_code(&mut client), Some(code));
        jobs.wait_for_run("web", run, "cancelled");
    }
    expect(&cluster.wharf(&["run", "--from", "web", "--", "id"]), NOT_RUN, &["did not start", "disk=ssd"]);

    jobs.submit(&web("  user: nobody-here\n"));
    expect(&cluster.wharf(&["run", "--from", "web", "--", "id"]), NOT_RUN, &["did not start", "nobody-here"]);

    jobs.submit(&jobs.manifest("task", "echo up >/journal/task; exec sleep 1000", ""));
    jobs.wait_for_rows("task", 1);
    jobs.wait_for_text(&["exec", "task", "--", "sh", "-c", "echo run $WHARF_RUN"], "run 1");
    std::thread::scope(|scope| {
        let script = "echo up >/journal/attached; exec sleep 1000";
        let client = scope.spawn(|| jobs.cli.run(&["run", "--from", "task", "--", "sh", "-c", script]));
        jobs.wait_for_rows("attached", 1);
        jobs.cli.ok(&["job", "cancel", "task", "--run", "2"]);
        let ended = client.join().expect("the client ends");
        assert!(ended.code != 0 && ended.stderr.contains("run 2 of task was cancelled"), "{ended:#?}");
    });
    cluster.end();
}
