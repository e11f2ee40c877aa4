//! Applies a search to the entries of one log. A line can consist of several entries, so they are joined first.

use proto::search::LogSearch;
use runtime::logs::LogLine;

/// Longer lines are searched in parts, because their end may never come.
const MAX_LINE_BYTES: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct LineFilter {
    /// `None` lets all entries pass unchanged.
    search: Option<LogSearch>,
    /// The incomplete line of each output stream.
    begun: Vec<LogLine>,
}

impl LineFilter {
    pub(super) fn new(search: Option<LogSearch>) -> LineFilter {
        LineFilter { search, begun: Vec::new() }
    }

    /// Returns the matching lines that these entries complete. Each has the time of its last entry, so that times only
    /// rise, which resuming relies on.
    pub(super) fn apply(&mut self, entries: Vec<LogLine>) -> Vec<LogLine> {
        let Some(search) = &self.search else { return entries };
        let mut found = Vec::new();
        for mut line in entries {
            // The missing lines may have matched.
            if line.is_gap() {
                found.push(line);
                continue;
            }
            if let Some(at) = self.begun.iter().position(|begun| begun.stream == line.stream) {
                let mut text = self.begun.swap_remove(at).text;
                text.append(&mut line.text);
                line.text = text;
            }
            if !line.complete && line.text.len() < MAX_LINE_BYTES {
                self.begun.push(line);
            } else if search.matches(&line.text) {
                found.push(LogLine { complete: true, ..line });
            }
        }
        found
    }

    /// Returns the matching incomplete lines at the end of the log.
    pub(super) fn rest(&mut self) -> Vec<LogLine> {
        let begun = std::mem::take(&mut self.begun);
        self.apply(begun.into_iter().map(|line| LogLine { complete: true, ..line }).collect())
    }
}

#[cfg(test)]
mod tests {
    use runtime::logs::Stream::{self, Stderr, Stdout};

    use super::*;

    fn entry(stream: Stream, text: &str, complete: bool) -> LogLine {
        LogLine { unix_ns: 1, stream, complete, text: text.into() }
    }

    #[test]
    fn finds_text_across_the_entries_of_a_line() {
        let mut filter = LineFilter::new(LogSearch::new("needle"));
        assert_eq!(filter.apply(vec![entry(Stdout, "a nee", false), entry(Stderr, "dle", true)]), []);
        let found = filter.apply(vec![entry(Stdout, "dle", true), entry(Stderr, "last needle", false)]);
        assert_eq!(found, [entry(Stdout, "a needle", true)]);
        assert_eq!(filter.rest(), [entry(Stderr, "last needle", true)]);
    }
}
