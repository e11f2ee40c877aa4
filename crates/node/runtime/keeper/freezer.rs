//! The process that keeps containers frozen. It thaws them when its caller is gone or at a deadline, so that a dead or
//! hanging agent cannot leave them frozen.

use crate::sys::{self, Args, PollFd};

/// Runs the freezer. `crates/node/runtime/src/freeze.rs` passes the arguments, by position: 1 the socket of the caller, 2
/// the limit in milliseconds, 3 the text that freezes a group, 4 the text that thaws it, then the control files.
pub fn run(args: &Args) -> ! {
    sys::block_signals(true);
    sys::set_name(b"wharf-freezer\0");
    let caller = args.number(1) as i32;
    if write_to_all(args, 3) {
        sys::write(caller, b"1");
        sys::poll_for(&mut [PollFd { fd: caller, events: sys::POLLIN, revents: 0 }], args.number(2));
    }
    write_to_all(args, 4);
    sys::exit(0)
}

/// Writes an argument to all control files. Returns whether all have accepted it.
fn write_to_all(args: &Args, text: usize) -> bool {
    let text = args.get(text).unwrap_or(b"");
    let (mut index, mut is_written) = (5, true);
    while args.get(index).is_some() {
        is_written &= sys::write(args.number(index) as i32, text) > 0;
        index += 1;
    }
    is_written
}
