//! The small static program that stays with a container as its shim, and that enters it as init.
//!
//! It runs under five names, which select the mode:
//!
//! * `wharf-keeper`: outside the container, parent of its first process; start reading in `keep.rs`.
//! * `wharf-init`: PID 1 inside the container; see `init.rs`.
//! * `wharf-exec`: inside the container; executes the application at once.
//! * `wharf-reaper`: inside a container without wharf's init; the parent of an added command; see `reaper.rs`.
//! * `wharf-freezer`: outside the containers, while they are frozen; see `freezer.rs`.
//!
//! It uses no libc, no allocator and no threads, so only a few pages are resident. The program is executed from a
//! sealed memfd, never from the launcher's file, so that a container cannot reach the agent's executable through
//! `/proc/self/exe` (CVE-2019-5736).
#![no_std]
#![no_main]

mod deadline;
mod exit;
mod freezer;
mod init;
mod keep;
mod log;
mod memory;
mod orphans;
mod reaper;
mod sys;
mod text;

use sys::Args;

/// Runs the mode that `argv[0]` selects; never returns.
fn run(args: Args) -> ! {
    match args.get(0) {
        Some(b"wharf-keeper") => keep::run(&args),
        Some(b"wharf-init") => init::run(&args),
        Some(b"wharf-exec") => init::run_exec(&args),
        Some(b"wharf-reaper") => reaper::run(&args),
        Some(b"wharf-freezer") => freezer::run(&args),
        _ => sys::exit(64),
    }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    // A message would have no reader; the parent gets the exit code.
    sys::exit(70)
}
