//! The parent of a command that is added to a container whose PID 1 is the application.
//!
//! The kernel hands orphans to PID 1, and PostgreSQL, for example, takes a killed child for a crashed backend. This
//! process adopts all orphans of the command instead, and stays until the last one has ended. Only a subreaper inside the
//! PID namespace can do that. It must therefore never be killed before them: see `crates/node/runtime/src/exec/`.
//!
//! The arguments are those of `wharf-init`. Signals are forwarded to the command.

use crate::exit::Ending;
use crate::init;
use crate::sys::{self, Args};

/// The signal that stands for SIGKILL to the command. Also defined in `crates/node/runtime/src/exec/process.rs`.
const KILL_COMMAND: i32 = 63;

pub fn run(args: &Args) -> ! {
    let failure = args.number(1) as i32;
    let report = args.number(2) as i32;
    sys::close_on_exec(failure);
    sys::close_on_exec(report);
    sys::block_signals(true);
    sys::set_name(b"wharf-reaper\0");
    sys::forbid_tracing();
    sys::signal_at_end_of_parent(KILL_COMMAND);
    sys::adopt_orphans();

    let command = match sys::fork() {
        0 => {
            sys::await_signal(sys::SIGCONT);
            sys::lead_session();
            sys::block_signals(false);
            init::execute(args, failure, 3)
        }
        error if error < 0 => {
            init::tell(failure, error, None);
            sys::exit(71)
        }
        pid => pid as i32,
    };
    // A check such as `pgrep -f worker` would otherwise find its own words here, and always pass.
    args.erase_from(1);
    [0, 1, 2, failure].into_iter().for_each(sys::close);
    sys::kill(command, sys::SIGCONT);
    reap(command, report)
}

fn reap(command: i32, report: i32) -> ! {
    // After the command has ended, its pid may belong to another process.
    let mut runs = true;
    loop {
        let (pid, status) = sys::wait(-1, sys::WNOHANG);
        if pid < 0 {
            sys::exit(0)
        } else if pid as i32 == command && runs {
            sys::write(report, &Ending::of_status(status).encode());
            runs = false;
        } else if pid == 0 {
            match sys::next_signal().signal {
                sys::SIGCHLD => {}
                signal if runs => sys::kill(command, if signal == KILL_COMMAND { sys::SIGKILL } else { signal }),
                _ => {}
            }
        }
    }
}
