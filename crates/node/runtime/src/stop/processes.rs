//! Reads the processes of a container from /proc.

use std::collections::BTreeMap;
use std::fs;
use std::io;

use serde::{Deserialize, Serialize};

use crate::process_id::{ProcessId, Stat, is_gone};
use crate::sys;

/// Shells, by the name of their program, or by the name under which a multi-call binary runs.
const SHELLS: [&str; 8] = ["sh", "ash", "bash", "dash", "hush", "ksh", "mksh", "zsh"];
const MULTI_CALL_BINARIES: [&str; 3] = ["busybox", "toybox", "box"];

/// Inits that end with their first child.
const INITS: [&str; 5] = ["tini", "tini-static", "dumb-init", "catatonit", "docker-init"];

/// Signals that do not end a process by default. Source: signal(7).
const IGNORED_BY_DEFAULT: [i32; 4] = [libc::SIGCHLD, libc::SIGCONT, libc::SIGURG, libc::SIGWINCH];

/// The living processes of a container, including the first one.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree(pub(super) Vec<Process>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) parent: i32,
    pub(super) reaction: Reaction,
    pub(super) shell: Option<Shell>,
    pub(super) age_ms: u64,
}

/// The disposition of a signal. It is reliable only for shells: other programs may wait for the signal without a handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reaction {
    Handles,
    Ignores,
    Default,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shell {
    pub(super) on_sigterm: Reaction,
    /// The children without any mark of a background command.
    pub(super) foreground: Vec<ProcessId>,
    /// The children that read the output of another living one, as `tee` does in `app | tee`.
    pub(super) readers: Vec<ProcessId>,
    /// The system call in which the shell sleeps, with its stack pointer. `None` while the shell runs. A trap runs
    /// deeper in the stack, so a shell that is back at the same position has put its trap off.
    pub(super) position: Option<String>,
}

impl Tree {
    pub(super) fn get(&self, id: &ProcessId) -> Option<&Process> {
        self.0.iter().find(|process| process.id == *id)
    }

    pub(super) fn children<'a>(&'a self, of: &ProcessId) -> impl Iterator<Item = &'a Process> + use<'a> {
        let parent = of.pid;
        self.0.iter().filter(move |process| process.parent == parent)
    }

    /// Returns the oldest child of an init, which is the main process: init starts it before it adopts others.
    pub(super) fn oldest_child(&self, of: &ProcessId) -> Option<&Process> {
        self.children(of).min_by_key(|process| (process.id.start, process.id.pid))
    }

    /// Whether a process ignores the stop signal. For a shell, so do all commands that it waits for.
    pub(super) fn ignores_signal(&self, process: &Process) -> bool {
        let is_awaited = |child: &&Process| {
            let shell = process.shell.as_ref();
            shell.is_some_and(|shell| shell.foreground.is_empty() || shell.foreground.contains(&child.id))
        };
        process.reaction == Reaction::Ignores
            && self.children(&process.id).filter(is_awaited).all(|child| self.ignores_signal(child))
    }
}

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
        match describe(*pid, stat, &stats, signal) {
            Ok(process) => processes.push(process),
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Tree(processes))
}

fn describe(pid: i32, stat: &Stat, all: &BTreeMap<i32, Stat>, signal: i32) -> io::Result<Process> {
    let masks = Masks::read(pid)?;
    let mut reaction = masks.reaction(signal);
    let mut shell = None;
    if is_shell(pid)? {
        let children = || all.iter().filter(|(_, other)| other.parent == pid);
        let id = |(pid, stat): (&i32, &Stat)| ProcessId { pid: *pid, start: stat.start };
        let foreground = children().filter(|(child, of)| is_in_foreground((pid, stat), (**child, of)));
        let outputs = Vec::from_iter(children().filter_map(|(child, _)| pipe(*child, libc::STDOUT_FILENO)));
        let is_reader = |child: i32| pipe(child, libc::STDIN_FILENO).is_some_and(|it| outputs.contains(&it));
        shell = Some(Shell {
            on_sigterm: masks.reaction(libc::SIGTERM),
            foreground: foreground.map(id).collect(),
            readers: children().filter(|(child, _)| is_reader(**child)).map(id).collect(),
            position: position(pid),
        });
    } else if masks.has("SigBlk", signal) || masks.has("ShdPnd", signal) {
        reaction = Reaction::Handles;
    }
    let id = ProcessId { pid, start: stat.start };
    Ok(Process { age_ms: id.age_ms(), id, parent: stat.parent, reaction, shell })
}

/// Returns the name of the pipe behind a descriptor, if it is one.
fn pipe(pid: i32, descriptor: i32) -> Option<String> {
    let target = fs::read_link(format!("/proc/{pid}/fd/{descriptor}")).ok()?;
    target.into_os_string().into_string().ok().filter(|name| name.starts_with("pipe:"))
}

/// Whether the child of a shell has no mark of a background command. With job control, such a command
/// has its own process group. Without it, the command reads /dev/null unless the script redirects that, and ignores
/// SIGINT. Source: POSIX, Shell Command Language, "Asynchronous AND-OR Lists" and "Signals and Error Handling".
fn is_in_foreground((shell, of_shell): (i32, &Stat), (pid, stat): (i32, &Stat)) -> bool {
    stat.group == of_shell.group
        && sys::share_file(shell, pid, libc::STDIN_FILENO)
        && !Masks::read(pid).is_ok_and(|masks| masks.has("SigIgn", libc::SIGINT))
}

/// See [`Shell::position`]. The arguments of the call are left out, because unused ones change. Source:
/// proc_pid_syscall(5).
fn position(pid: i32) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/syscall")).ok()?;
    let [number, .., stack, _instruction] = Vec::from_iter(text.split_whitespace())[..] else { return None };
    Some(format!("{number} {stack}"))
}

/// The text of /proc/pid/status.
struct Masks(String);

impl Masks {
    fn read(pid: i32) -> io::Result<Masks> {
        fs::read_to_string(format!("/proc/{pid}/status")).map(Masks)
    }

    fn has(&self, set: &str, signal: i32) -> bool {
        let mask = self.0.lines().find_map(|line| line.strip_prefix(set)?.strip_prefix(":\t"));
        mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .is_some_and(|mask| mask & (1 << (signal - 1)) != 0)
    }

    fn reaction(&self, signal: i32) -> Reaction {
        if self.has("SigCgt", signal) {
            Reaction::Handles
        } else if self.has("SigIgn", signal) || IGNORED_BY_DEFAULT.contains(&signal) {
            Reaction::Ignores
        } else {
            Reaction::Default
        }
    }
}

fn is_shell(pid: i32) -> io::Result<bool> {
    let program = program(pid);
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
    Ok(name.trim_end() == "wharf-init" || INITS.contains(&program(pid).as_str()))
}

/// Returns the file name of the program that a process executes. It is empty if the first thread has ended, although
/// others may still run.
fn program(pid: i32) -> String {
    let path = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    path.file_name().unwrap_or_default().to_string_lossy().trim_end_matches(" (deleted)").to_owned()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::{Child, Command, Stdio};

    use super::*;

    #[test]
    fn signal_masks_determine_the_reaction_of_a_process() {
        let status =
            "Name:\tx\nSigPnd:\t0000000000000000\nSigIgn:\t0000000000000004\nSigCgt:\t0000000000004002\n";
        let masks = Masks(status.to_owned());
        for (signal, expected) in [
            (libc::SIGTERM, Reaction::Handles),
            (libc::SIGINT, Reaction::Handles),
            (libc::SIGQUIT, Reaction::Ignores),
            (libc::SIGWINCH, Reaction::Ignores),
            (libc::SIGUSR1, Reaction::Default),
            (64, Reaction::Default),
        ] {
            assert_eq!(masks.reaction(signal), expected, "signal {signal}");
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
    fn a_program_whose_first_thread_has_ended_is_alive() {
        let python = "import ctypes, threading, time; threading.Thread(target=time.sleep, args=[999]).start()
ctypes.CDLL(None).pthread_exit(None)";
        let program = Shell::start(&["python3"], python);
        let id = ProcessId::of(program.0.id() as i32).unwrap();
        while fs::read_link(format!("/proc/{}/exe", id.pid)).is_ok() {
            std::thread::yield_now();
        }
        assert!(tree(&id, &[], libc::SIGTERM).unwrap().get(&id).is_some());
        assert!(!is_init(id.pid).unwrap());
    }

    #[test]
    fn a_shell_waits_for_what_it_started_in_the_foreground_only() {
        for program in [&["/bin/sh"][..], &["/bin/bash"], &["/bin/busybox", "sh"]] {
            if !Path::new(program[0]).exists() {
                continue;
            }
            for (script, waits) in [
                ("trap : TERM; sleep 1000; :", true),
                ("trap : TERM; sleep 1000 & wait $!; :", false),
                ("trap : TERM; sleep 1000 <&0 & wait $!; :", false),
            ] {
                let shell = Shell::start(program, script);
                let id = ProcessId::of(shell.0.id() as i32).unwrap();
                let [sleep] = children(id.pid)[..] else { panic!("{script} has one child") };
                let tree = tree(&id, &[sleep], libc::SIGTERM).unwrap();
                let found = tree.get(&id).unwrap();
                assert_eq!(found.reaction, Reaction::Handles, "{program:?} {script}");
                let foreground =
                    Vec::from_iter(found.shell.as_ref().unwrap().foreground.iter().map(|id| id.pid));
                assert_eq!(foreground, if waits { vec![sleep] } else { vec![] }, "{program:?} {script}");
            }
        }
    }
}
