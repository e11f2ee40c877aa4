//! Reads the processes of a container from /proc, with the effect of the stop signal on each.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use super::rules::{Process, Reaction, Tree};
use super::script;
use crate::process_id::{ProcessId, Stat, is_gone};
use crate::sys;

/// Shells, by the name of their program, or by the name under which a multi-call binary runs.
const SHELLS: [&str; 8] = ["sh", "ash", "bash", "dash", "hush", "ksh", "mksh", "zsh"];
const MULTI_CALL_BINARIES: [&str; 3] = ["busybox", "toybox", "box"];

/// Inits that end with their first child.
const INITS: [&str; 5] = ["tini", "tini-static", "dumb-init", "catatonit", "docker-init"];

/// Signals that do not end a process by default. Source: signal(7).
const IGNORED_BY_DEFAULT: [i32; 4] = [libc::SIGCHLD, libc::SIGCONT, libc::SIGURG, libc::SIGWINCH];

/// Returns `first` and those of `pids` that are alive and descend from it.
pub(super) fn tree(first: &ProcessId, pids: &[i32], signal: i32) -> io::Result<Tree> {
    let mut stats = BTreeMap::new();
    for pid in pids.iter().copied().chain([first.pid]) {
        match Stat::read(pid) {
            Ok(stat) if !stat.is_zombie => drop(stats.insert(pid, stat)),
            Ok(_) => {}
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(error),
        }
    }
    let descends = |pid: i32| {
        let ancestors = std::iter::successors(Some(pid), |pid| Some(stats.get(pid)?.parent));
        // The number of steps is limited, because reused pids could form a loop.
        ancestors.take(stats.len() + 1).any(|pid| pid == first.pid)
    };
    let mut processes = Vec::new();
    for (pid, stat) in stats.iter().filter(|(pid, _)| descends(**pid)) {
        let children: Vec<i32> =
            stats.iter().filter(|(_, other)| other.parent == *pid).map(|(child, _)| *child).collect();
        match describe(*pid, stat, &children, signal) {
            Ok(process) => processes.push(process),
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Tree(processes))
}

fn describe(pid: i32, stat: &Stat, children: &[i32], signal: i32) -> io::Result<Process> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let has_handler =
        [signal, libc::SIGTERM].iter().any(|number| reaction(&status, *number) == Reaction::Handles);
    let trap = (has_handler && is_shell(pid).unwrap_or(false)).then(|| script::trap(&script::read(pid)));
    let reaction = reaction(&status, signal);
    let is_script = !children.is_empty() && is_shell(pid)?;
    let foreground = match is_script {
        false => Vec::new(),
        // A shell without job control starts background processes with /dev/null as input (POSIX 2.9.3.1). The
        // processes that it waits for share its own standard input.
        true => children
            .iter()
            .copied()
            .filter(|child| sys::share_file(pid, *child, libc::STDIN_FILENO))
            .collect(),
    };
    let id = ProcessId { pid, start: stat.start };
    Ok(Process { age_ms: id.age_ms(), id, parent: stat.parent, reaction, is_script, trap, foreground })
}

fn reaction(status: &str, signal: i32) -> Reaction {
    let is_in = |set: &str| {
        let mask = status.lines().find_map(|line| line.strip_prefix(set)?.strip_prefix(":\t"));
        mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
    };
    if is_in("SigCgt") {
        Reaction::Handles
    } else if is_in("SigIgn") || IGNORED_BY_DEFAULT.contains(&signal) {
        Reaction::Ignores
    } else {
        Reaction::Dies
    }
}

fn is_shell(pid: i32) -> io::Result<bool> {
    let program = program(pid)?;
    if !MULTI_CALL_BINARIES.contains(&program.as_str()) {
        return Ok(SHELLS.contains(&program.as_str()));
    }
    let arguments = String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/cmdline"))?).into_owned();
    // The name of a login shell starts with a dash.
    let name =
        |argument: &str| argument.rsplit('/').next().unwrap_or_default().trim_start_matches('-').to_owned();
    // Started as `/bin/sh`, or as `busybox sh`.
    let called = arguments.split('\0').map(name).find(|name| !MULTI_CALL_BINARIES.contains(&name.as_str()));
    Ok(called.is_some_and(|name| SHELLS.contains(&name.as_str())))
}

/// Whether the process is an init that ends with its first child: a common one of images, or wharf's own without the
/// announcement of a stop.
pub(super) fn is_init(pid: i32) -> io::Result<bool> {
    let name = fs::read_to_string(format!("/proc/{pid}/comm"))?;
    Ok(name.trim_end() == "wharf-init" || INITS.contains(&program(pid)?.as_str()))
}

/// Returns the file name of the program that a process executes.
fn program(pid: i32) -> io::Result<String> {
    let path = fs::read_link(format!("/proc/{pid}/exe"))?;
    let name = Path::new(&path).file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(name.trim_end_matches(" (deleted)").to_owned())
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command, Stdio};

    use super::*;

    #[test]
    fn signal_masks_determine_the_reaction_of_a_process() {
        let status =
            "Name:\tx\nSigPnd:\t0000000000000000\nSigIgn:\t0000000000000004\nSigCgt:\t0000000000004002\n";
        for (signal, expected) in [
            (libc::SIGTERM, Reaction::Handles),
            (libc::SIGINT, Reaction::Handles),
            (libc::SIGQUIT, Reaction::Ignores),
            (libc::SIGWINCH, Reaction::Ignores),
            (libc::SIGUSR1, Reaction::Dies),
            (64, Reaction::Dies),
        ] {
            assert_eq!(reaction(status, signal), expected, "signal {signal}");
        }
    }

    /// A shell in its own process group, which is killed with this value.
    struct Shell(Child);

    impl Shell {
        fn start(program: &[&str], script: &str) -> Shell {
            use std::os::unix::process::CommandExt;
            let mut command = Command::new(program[0]);
            command.args(&program[1..]).args(["-c", script]).process_group(0);
            Shell(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
        }
    }

    impl Drop for Shell {
        fn drop(&mut self) {
            let group = rustix::process::Pid::from_child(&self.0);
            rustix::process::kill_process_group(group, rustix::process::Signal::KILL).unwrap();
            self.0.wait().unwrap();
        }
    }

    /// Returns the children of a process, once one of them executes `sleep`.
    fn children(of: i32) -> Vec<i32> {
        let path = format!("/proc/{of}/task/{of}/children");
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(120);
        loop {
            let text = fs::read_to_string(&path).unwrap();
            let pids: Vec<i32> = text.split_whitespace().map(|pid| pid.parse().unwrap()).collect();
            let sleeps = |pid: &i32| {
                fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "sleep\n")
            };
            if pids.iter().any(sleeps) {
                return pids;
            }
            assert!(std::time::Instant::now() < deadline, "it has started {pids:?}");
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_shell_waits_for_what_it_started_in_the_foreground_only() {
        for program in [&["/bin/sh"][..], &["/bin/bash"], &["/bin/busybox", "sh"]] {
            if !Path::new(program[0]).exists() {
                continue;
            }
            for (script, waits) in
                [("trap : TERM; sleep 1000; :", true), ("trap : TERM; sleep 1000 & wait $!; :", false)]
            {
                let shell = Shell::start(program, script);
                let id = ProcessId::of(shell.0.id() as i32).unwrap();
                let [sleep] = children(id.pid)[..] else { panic!("{script} has one child") };
                let tree = tree(&id, &[sleep], libc::SIGTERM).unwrap();
                let found = tree.get(&id).unwrap();
                assert_eq!(found.reaction, Reaction::Handles, "{program:?} {script}");
                assert_eq!(
                    found.foreground,
                    if waits { vec![sleep] } else { vec![] },
                    "{program:?} {script}"
                );
            }
        }
    }
}
