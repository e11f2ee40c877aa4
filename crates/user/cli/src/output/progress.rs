//! The progress of long operations: lines that are updated in place on a terminal, and a log of changes elsewhere.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::IsTerminal as _,
    time::{Duration, Instant},
};

use client::text::one_line;
pub use client::wait::Step;
use model::{Millis, waiting::roughly};
use owo_colors::OwoColorize;

use super::{eprint, is_quiet, live::Live, report, say};

/// The interval of messages without news. CI systems end jobs that print nothing for a long time.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// The interval of messages about a transfer without a terminal.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(10);

/// The time for which a step of a deploy is ordinary. A new replica often fails its first checks.
const ORDINARY: Duration = Duration::from_secs(10);

/// The frames of the spinner.
const FRAMES: [char; 6] = ['⠋', '⠙', '⠸', '⠴', '⠦', '⠇'];

/// Shows the progress of several operations by name. Removes the updated lines when it is dropped.
#[derive(Debug)]
pub struct Progress {
    live: Option<Live>,
    /// The operations in progress, by name.
    open: BTreeMap<String, Step>,
    printed: BTreeMap<String, Printed>,
    began: Instant,
    frame: usize,
    /// The time of the next line about a transfer, which replaces the log of changes.
    transfer_due: Option<Instant>,
    /// The time for which a step has to last before a log gets it.
    patience: Duration,
}

impl Progress {
    /// The interval at which [`Progress::tick`] must be called.
    pub const TICK: Duration = Duration::from_millis(120);

    #[expect(clippy::new_without_default, reason = "it depends on the terminal and the time")]
    pub fn new() -> Progress {
        Progress {
            live: Live::on_terminal().filter(|_| !is_quiet()),
            open: BTreeMap::new(),
            printed: BTreeMap::new(),
            began: Instant::now(),
            frame: 0,
            transfer_due: None,
            patience: Duration::ZERO,
        }
    }

    /// Returns a display that leaves standard output alone unless it is a terminal, and writes to standard error.
    pub fn of_transfer() -> Progress {
        let mut progress = Progress::new();
        progress.transfer_due =
            (!std::io::stdout().is_terminal()).then(|| progress.began + TRANSFER_INTERVAL);
        progress
    }

    /// Leaves the steps that pass quickly out of a log.
    pub fn omit_brief_steps(&mut self) {
        self.patience = ORDINARY;
    }

    /// Updates one operation. Without a terminal, only news is printed.
    pub fn show(&mut self, name: &str, step: &Step) {
        self.show_after(self.patience, name, step);
    }

    /// Like [`Progress::show`], for a step that matters even if it is brief.
    pub fn show_at_once(&mut self, name: &str, step: &Step) {
        self.show_after(Duration::ZERO, name, step);
    }

    fn show_after(&mut self, patience: Duration, name: &str, step: &Step) {
        let before = self.open.insert(name.to_owned(), step.clone());
        if self.live.is_some() {
            if before.as_ref() != Some(step) {
                self.draw();
            }
        } else if let Some(due) = &mut self.transfer_due {
            if Instant::now() >= *due {
                *due = Instant::now() + TRANSFER_INTERVAL;
                eprint(&format!("{name}: {}\n", step.text()));
            }
        } else if self.printed.entry(name.to_owned()).or_default().should_print(
            step,
            patience,
            Instant::now(),
        ) {
            say(one_line(&format!("{name}: {}", step.text())));
        }
    }

    /// Advances the spinner.
    pub fn tick(&mut self) {
        self.frame += 1;
        self.draw();
    }

    /// Whether the operation was shown and has not ended.
    pub fn is_open(&self, name: &str) -> bool {
        self.open.contains_key(name)
    }

    /// The time since the creation of this progress display.
    pub fn elapsed(&self) -> String {
        roughly(Millis::from(self.began.elapsed()))
    }

    /// Prints a permanent text above the updated lines.
    pub fn note(&mut self, text: &str) {
        self.clear();
        say(text);
        self.draw();
    }

    /// Prints the permanent result of one operation.
    pub fn end(&mut self, name: &str, good: bool, text: &str) {
        let mark = if good { "✓".green().to_string() } else { "✗".red().to_string() };
        self.close(name, &mark, text, good);
    }

    /// Prints the permanent result of an operation that has not failed, but continues only with the help of a user.
    pub fn suspend(&mut self, name: &str, text: &str) {
        self.close(name, &"•".yellow().to_string(), text, false);
    }

    /// Ends an operation without a result of its own.
    pub fn forget(&mut self, name: &str) {
        self.open.remove(name);
        self.draw();
    }

    fn close(&mut self, name: &str, mark: &str, text: &str, good: bool) {
        self.open.remove(name);
        self.clear();
        let line = format!("{mark} {name} {}", one_line(text));
        // Failures are errors, which are never omitted.
        if is_quiet() && !good {
            report(&format!("{line}\n"))
        } else {
            say(line)
        }
        self.draw();
    }

    /// Removes the updated lines until they are drawn again.
    pub fn clear(&mut self) {
        if let Some(live) = &mut self.live {
            live.clear();
        }
    }

    fn draw(&mut self) {
        let Some(live) = &mut self.live else { return };
        let frame = FRAMES[self.frame % FRAMES.len()];
        let seconds = self.began.elapsed().as_secs();
        let line = |(name, step): (&String, &Step)| format!("{frame} {seconds:>2}s {name}: {}", step.text());
        live.show(&self.open.iter().map(line).collect::<Vec<_>>());
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The last output about one operation, if standard output is not a terminal.
#[derive(Default, Debug)]
struct Printed {
    headline: String,
    /// The details that were printed with this headline, without their numbers.
    details: BTreeSet<String>,
    /// The present detail without its numbers, and since when it lasts.
    present: Option<(String, Instant)>,
    /// The time of the last line, or else of the first step.
    last: Option<Instant>,
}

impl Printed {
    fn should_print(&mut self, step: &Step, patience: Duration, now: Instant) -> bool {
        if step.headline != self.headline {
            self.headline.clone_from(&step.headline);
            self.details.clear();
            self.present = None;
        }
        let detail = without_numbers(step.detail.as_deref().unwrap_or_default());
        self.present.take_if(|(present, _)| *present != detail);
        let (_, since) = self.present.get_or_insert((detail.clone(), now));
        let is_new = now.duration_since(*since) >= patience && self.details.insert(detail);
        let is_keepalive_due = now.duration_since(*self.last.get_or_insert(now)) >= KEEPALIVE_INTERVAL;
        if is_new || is_keepalive_due {
            self.last = Some(now);
        }
        is_new || is_keepalive_due
    }
}

/// Returns the part of a text that has to change before it is printed again.
pub fn without_numbers(text: &str) -> String {
    text.replace(|c: char| c.is_ascii_digit(), "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_changes_and_keepalives_without_a_terminal() {
        let step = |headline: &str, detail: &str| Step {
            headline: headline.to_owned(),
            detail: Some(detail.to_owned()),
        };
        let start = Instant::now();
        let mut printed = Printed::default();
        let mut check = |headline, detail, after_secs, expected| {
            let should_print = printed.should_print(
                &step(headline, detail),
                Duration::ZERO,
                start + Duration::from_secs(after_secs),
            );
            assert_eq!(should_print, expected, "{headline} {detail} after {after_secs}s");
        };
        check("1/3 ready", "slot 1 starts", 0, true);
        check("1/3 ready", "slot 1 starts", 1, false);
        check("1/3 ready", "slot 2 starts", 2, false);
        check("1/3 ready", "slot 2 fails: status 500", 3, true);
        check("1/3 ready", "slot 2 starts", 4, false);
        check("2/3 ready", "slot 2 starts", 5, true);
        check("2/3 ready", "slot 2 starts", 64, false);
        check("2/3 ready", "slot 2 starts", 65, true);
        check("2/3 ready", "slot 2 starts", 66, false);
    }

    #[test]
    fn prints_only_lasting_steps_and_keepalives_for_a_deploy() {
        let (start, mut printed) = (Instant::now(), Printed::default());
        let seconds = (0..100).filter(|second| {
            let headline = if *second < 20 { "slow".to_owned() } else { format!("{} ready", second / 5) };
            printed.should_print(
                &Step { headline, detail: None },
                ORDINARY,
                start + Duration::from_secs(*second),
            )
        });
        assert_eq!(Vec::from_iter(seconds), [10, 70]);
    }
}
