//! Sets up the logs of the daemons on standard error.

mod background;
mod format;
mod lines;

use std::{io, os::unix::fs::MetadataExt, sync::Arc};

use cli::LogFormat;
use tracing_subscriber::{
    filter::Targets, fmt::MakeWriter, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};

use self::{background::Background, format::OneLine, lines::LogLines};

/// Starts logging. `WHARF_LOG` selects the events, such as `debug` or `agent=debug,warn`; the default is `info`.
///
/// A daemon without standard error has no log.
pub fn start(format: LogFormat) {
    let Ok(lines) = LogLines::to_stderr() else { return };
    subscribe(format, Arc::new(lines));
}

/// Like [`start`], for a daemon that has to keep working while the disk of its log file hangs. It may start a thread.
pub fn start_without_blocking(format: LogFormat) -> io::Result<()> {
    match LogLines::to_stderr() {
        Ok(lines) if lines.may_block() => subscribe(format, Arc::new(Background::start(lines)?)),
        Ok(_) | Err(_) => start(format),
    }
    Ok(())
}

fn subscribe(format: LogFormat, writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static) {
    let wanted = std::env::var("WHARF_LOG").ok().filter(|wanted| !wanted.is_empty());
    let chosen = wanted.as_deref().unwrap_or("info").parse::<Targets>();
    let colours = anstream::AutoStream::choice(&io::stderr()) != anstream::ColorChoice::Never;
    // By default, the subscriber reports failed writes with `eprintln!`, which panics if standard error cannot be
    // written.
    let log =
        tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(colours).log_internal_errors(false);
    let log = log.event_format(OneLine { format, to_journal: is_journal() });
    let problem = chosen.as_ref().err().map(ToString::to_string);
    let filter = chosen.unwrap_or_else(|_| Targets::new().with_default(tracing::Level::INFO));
    tracing_subscriber::registry().with(filter).with(log).init();
    if let Some(error) = problem {
        tracing::warn!(
            error,
            "WHARF_LOG is invalid; expected a filter such as `debug` or `agent=debug,warn`"
        );
    }
}

/// Whether standard error is connected to the systemd journal. Source: `JOURNAL_STREAM` in systemd.exec(5).
fn is_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    let found = std::fs::metadata("/proc/self/fd/2");
    found.is_ok_and(|found| stream == format!("{}:{}", found.dev(), found.ino()))
}
