//! Output for users and programs: tables, JSON, YAML and progress.
//!
//! Pure functions in the submodules create the text, with colours. The functions in this file write it. They remove the
//! colours in pipes, on dumb terminals, and as `NO_COLOR`, `CLICOLOR` and `CLICOLOR_FORCE` specify. They
//! escape other control characters: see [`terminal`].
//!
//! Start at [`print`], [`say`] and [`eprint`], through which all output goes, and at `format` for the option `-o`.

pub mod columns;
pub mod describe;
pub mod format;
pub mod json_path;
pub mod live;
pub mod masks;
pub mod notices;
pub mod options;
pub mod plan;
pub mod ports;
pub mod progress;
pub mod records;
pub mod runs;
pub mod table;
pub mod tables;
pub mod template;
pub mod terminal;
pub mod transfer;

use std::{
    collections::BTreeSet,
    io::{ErrorKind, Write},
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use anstream::AutoStream;
pub use client::clock;
use owo_colors::OwoColorize as _;

use crate::exit::Failure;
use terminal::harmless;

/// The start of this command.
pub static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Set by `--quiet`, once at the start.
static QUIET: AtomicBool = AtomicBool::new(false);

/// Omits everything but results and errors from now on.
pub fn be_quiet() {
    QUIET.store(true, Ordering::Relaxed);
}

/// Set by the options of `wharf compose`, once at the start.
static PLAIN: AtomicBool = AtomicBool::new(false);

/// Prints progress as lines from now on, also on a terminal.
pub fn be_plain() {
    PLAIN.store(true, Ordering::Relaxed);
}

static SHOWS_LOGS: AtomicBool = AtomicBool::new(false);

/// Leaves the lines of containers to the caller from now on. Progress that is redrawn would erase them.
pub fn make_room_for_logs() {
    be_plain();
    SHOWS_LOGS.store(true, Ordering::Relaxed);
}

pub fn shows_logs() -> bool {
    SHOWS_LOGS.load(Ordering::Relaxed)
}

/// Set by `--output` of a deploy, once at the start.
static ONLY_DATA: AtomicBool = AtomicBool::new(false);

/// Prints progress on standard error from now on, so that standard output has only the result.
pub fn reserve_stdout() {
    be_plain();
    ONLY_DATA.store(true, Ordering::Relaxed);
}

pub fn is_quiet() -> bool {
    QUIET.load(Ordering::Relaxed)
}

/// Prints the result of a command. If the reader has closed the pipe, the command ends.
pub fn print(text: &str) -> Result<(), Failure> {
    write_raw(anstream::stdout().lock(), harmless(text).as_bytes())
}

/// Prints bytes unchanged, such as log lines of containers.
pub fn print_raw(bytes: &[u8]) -> Result<(), Failure> {
    write_raw(std::io::stdout().lock(), bytes)
}

pub fn write_raw(mut to: impl Write, bytes: &[u8]) -> Result<(), Failure> {
    to.write_all(bytes).and_then(|()| to.flush()).map_err(|error| match error.kind() {
        ErrorKind::BrokenPipe => Failure::broken_pipe(),
        _ => Failure::new("the output cannot be written").caused_by(error),
    })
}

/// Prints a progress message as a line on standard output. Write errors are ignored: a deployment continues without a
/// reader, and its exit code counts.
pub fn say(line: impl std::fmt::Display) {
    if is_quiet() || ONLY_DATA.load(Ordering::Relaxed) {
        return eprint(&format!("{line}\n"));
    }
    let mut out = anstream::stdout().lock();
    let _ = writeln!(out, "{}", harmless(&masks::masked(&line.to_string()))).and_then(|()| out.flush());
}

/// Prints a note on standard error. The text contains its own line breaks.
pub fn eprint(text: &str) {
    if !is_quiet() {
        report(text);
    }
}

/// Prints the reason of a long wait for a server.
pub fn report_wait(line: &str) {
    eprint(&format!("{line}\n"));
}

/// Prints an error, a warning or a prompt on standard error, also with `--quiet`.
pub fn report(text: &str) {
    let mut out = anstream::stderr().lock();
    let _ = out.write_all(harmless(&masks::masked(text)).as_bytes()).and_then(|()| out.flush());
}

/// Returns the results of independent requests, or the first failure. Other failures are printed.
pub fn collect_answers<T>(results: impl IntoIterator<Item = Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    let (mut values, mut first, mut texts) = (Vec::new(), None, BTreeSet::new());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(failure) if !texts.insert(failure.render()) => {}
            Err(failure) if first.is_none() => first = Some(failure),
            Err(failure) => report(&failure.render()),
        }
    }
    first.map_or(Ok(values), Err)
}

pub fn warn_of<T: std::fmt::Display>(warnings: &[T]) {
    for warning in warnings {
        report(&format!("{} {}\n", "warning:".yellow().bold(), client::text::one_line(&warning.to_string())));
    }
}

/// Whether colours are printed on standard output.
pub fn shows_colours() -> bool {
    AutoStream::choice(&std::io::stdout()) != anstream::ColorChoice::Never
}

/// Returns a local path as an argument for the shell.
pub fn shown(path: &std::path::Path) -> String {
    deploy_planner::shown(path, &std::env::current_dir().unwrap_or_default())
}
