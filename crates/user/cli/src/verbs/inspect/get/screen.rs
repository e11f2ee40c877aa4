//! The output of `wharf get --watch`: updated in place on a terminal, and printed again after each change elsewhere.

use crate::{
    args::ListOptions,
    exit::Failure,
    output::{live::Live, print},
};

pub(super) struct Screen {
    live: Option<Live>,
    is_table: bool,
    /// The text that replaces an empty table.
    nothing: &'static str,
    shown: String,
}

impl Screen {
    pub(super) fn new(options: &ListOptions, nothing: &'static str) -> Screen {
        let is_table = !options.output().is_data();
        Screen { live: Live::on_terminal().filter(|_| is_table), is_table, nothing, shown: String::new() }
    }

    pub(super) fn is_live(&self) -> bool {
        self.live.is_some()
    }

    pub(super) fn show(&mut self, text: String) -> Result<(), Failure> {
        let text = if text.is_empty() && self.is_table { self.nothing.to_owned() } else { text };
        if let Some(live) = &mut self.live {
            live.show(&text.lines().map(str::to_owned).collect::<Vec<_>>());
        } else if text != self.shown {
            let gap = if self.is_table && !self.shown.is_empty() { "\n" } else { "" };
            print(&format!("{gap}{text}"))?;
            self.shown = text;
        }
        Ok(())
    }
}
