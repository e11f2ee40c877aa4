//! PID 1 inside a container: starts the application, reaps orphans and forwards signals.
//!
//! A container normally ends with its application, and the kernel then kills all other processes. During a stop that
//! would be too early: a program behind a shell is orphaned when the stop signal kills the shell. The runtime therefore
//! announces a stop by [`STOP_BEGINS`], and init then stays until its last child has ended. The runtime signals those
//! children from outside (`crates/node/runtime/src/stop`), and kills the container after the grace period.
//!
//! Init is an ordinary process of the container, because cron lines write to `/proc/1/fd/1` and read `/proc/1/environ`.
//! So it must hold nothing of the host: it runs its own copy of this program, and its channels concern only its container.
//!
//! The launcher has already applied user, capabilities, seccomp and limits of the application. Arguments: 1 the channel
//! that reports a failed exec (it closes when exec succeeds), then for `wharf-init` 2 the channel for the application's
//! exit status, then the path to execute and the application's own argument vector. With an empty path, the
//! application only waits for a signal.

use crate::exit::Ending;
use crate::sys::{self, Args};

/// The tag of a message on the failure channel that contains an errno of exec; see `crates/node/runtime/src/start/sync.rs`.
const EXEC_FAILED: u8 = 2;

/// The signal that announces a stop, if it comes from outside the container. Also defined in
/// `crates/node/runtime/src/stop/mod.rs`.
const STOP_BEGINS: i32 = 64;

pub fn run(args: &Args) -> ! {
    let failure = args.number(1) as i32;
    let report = args.number(2) as i32;
    sys::close_on_exec(failure);
    sys::close_on_exec(report);
    sys::block_signals(true);
    sys::set_name(b"wharf-init\0");
    // In the PID namespace of the host, this process is not PID 1.
    sys::adopt_orphans();

    let app = match sys::fork() {
        0 => {
            sys::block_signals(false);
            if args.get(3).is_some_and(<[u8]>::is_empty) {
                idle(failure, report)
            }
            execute(args, failure, 3)
        }
        error if error < 0 => {
            tell(failure, error, None);
            sys::exit(71)
        }
        pid => pid as i32,
    };
    sys::close(failure);
    let mut init = Init { app, report, exit_code: None, is_stopping: false };
    loop {
        let received = sys::next_signal();
        match received.signal {
            sys::SIGCHLD => init.reap(),
            STOP_BEGINS if received.is_from_outside() => init.is_stopping = true,
            // After the application has ended, its pid may belong to another process.
            signal if init.exit_code.is_none() => sys::kill(app, signal),
            _ => {}
        }
    }
}

struct Init {
    app: i32,
    /// The channel that reports the application's exit status to the keeper.
    report: i32,
    /// The exit code of the application, once it has ended.
    exit_code: Option<i32>,
    is_stopping: bool,
}

/// Waits until a signal ends this process.
fn idle(failure: i32, report: i32) -> ! {
    sys::set_name(b"wharf-idle\0");
    sys::close(report);
    sys::close(failure);
    loop {
        sys::next_signal();
    }
}

/// Replaces this process by the application, for containers without init.
pub fn run_exec(args: &Args) -> ! {
    let failure = args.number(1) as i32;
    sys::close_on_exec(failure);
    execute(args, failure, 2)
}

pub fn execute(args: &Args, failure: i32, path_at: usize) -> ! {
    match args.get(path_at) {
        Some(path) => {
            let error = sys::execute(path, args.rest(path_at + 1), args.environment());
            tell(failure, error, Some(path));
        }
        None => tell(failure, -22, None),
    }
    sys::exit(127)
}

/// Reports an error, with the beginning of the program, which shows why a script cannot be executed. `program` comes
/// from the argument vector, so it is null-terminated.
pub fn tell(failure: i32, error: isize, program: Option<&'static [u8]>) {
    /// The kernel reads this much to find the interpreter. Source: execve(2).
    const HEAD_BYTES: usize = 256;
    const AT_FDCWD: i32 = -100;
    const ENOENT: isize = -2;
    const ENOEXEC: isize = -8;
    let mut message = [EXEC_FAILED; 5 + HEAD_BYTES];
    message[1..5].copy_from_slice(&(-error as i32).to_le_bytes());
    let mut length = 5;
    if let (Some(program), ENOENT | ENOEXEC) = (program, error) {
        let file = sys::open_at(AT_FDCWD, program, sys::O_CLOEXEC, 0) as i32;
        length += sys::read(file, &mut message[5..]).max(0) as usize;
    }
    sys::write(failure, message.get(..length).unwrap_or_default());
}

impl Init {
    /// Reaps all children that have ended. Exits with the application, or during a stop with the last child.
    fn reap(&mut self) {
        loop {
            let (pid, status) = sys::wait(-1, sys::WNOHANG);
            if pid > 0 {
                if pid as i32 == self.app && self.exit_code.is_none() {
                    self.note_end(Ending::of_status(status));
                }
                continue;
            }
            // Zero means that there are children, but none has ended.
            if let Some(code) = self.exit_code
                && (pid < 0 || !self.is_stopping())
            {
                sys::exit(code)
            }
            return;
        }
    }

    /// Whether a stop was announced. Checks for a pending announcement, because SIGCHLD is delivered before it.
    fn is_stopping(&mut self) -> bool {
        while !self.is_stopping {
            let Some(received) = sys::pending_signal(STOP_BEGINS) else { return false };
            self.is_stopping = received.is_from_outside();
        }
        true
    }

    fn note_end(&mut self, ending: Ending) {
        sys::write(self.report, &ending.encode());
        self.exit_code = Some(match ending {
            Ending::Code(code) => code,
            Ending::Signal(signal) => 128 + signal,
        });
    }
}
