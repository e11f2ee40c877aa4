//! Selects the last lines of a log, each with all of its entries.

use super::{LogLine, Stream};

/// Selects entries, from the newest to the oldest.
#[derive(Debug)]
pub(super) struct Tail {
    /// The number of lines that are still wanted.
    left: usize,
    stdout: Newer,
    stderr: Newer,
}

/// Whether the previously visited entry of the same stream, which is the next newer one, was selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Newer {
    None,
    Taken,
    Left,
}

impl Tail {
    pub(super) fn new(lines: usize) -> Tail {
        Tail { left: lines, stdout: Newer::None, stderr: Newer::None }
    }

    /// Whether this entry, the next older one, belongs to a wanted line.
    pub(super) fn takes(&mut self, entry: &LogLine) -> bool {
        let newer = match entry.stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        let is_taken = match (entry.complete, *newer) {
            // The end of a line, or the newest entry of an incomplete one.
            (true, _) | (false, Newer::None) => {
                let is_wanted = self.left > 0;
                self.left = self.left.saturating_sub(1);
                is_wanted
            }
            (false, newer) => newer == Newer::Taken,
        };
        *newer = if is_taken { Newer::Taken } else { Newer::Left };
        is_taken
    }

    /// Whether all older entries are unwanted.
    pub(super) fn is_full(&self) -> bool {
        self.left == 0 && self.stdout != Newer::Taken && self.stderr != Newer::Taken
    }
}

/// Returns the entries that belong to the last `lines` lines.
pub fn last_lines(entries: Vec<LogLine>, lines: usize) -> Vec<LogLine> {
    let mut tail = Tail::new(lines);
    let mut taken: Vec<LogLine> = entries.into_iter().rev().filter(|entry| tail.takes(entry)).collect();
    taken.reverse();
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `o` and `e` are partial entries of standard output and standard error, `O` and `E` the ends of lines.
    fn last(entries: &str, lines: usize) -> String {
        let entry = |(at, letter): (usize, char)| LogLine {
            unix_ns: at as u64,
            stream: if letter.eq_ignore_ascii_case(&'o') { Stream::Stdout } else { Stream::Stderr },
            complete: letter.is_ascii_uppercase(),
            text: vec![letter as u8],
        };
        let taken = last_lines(entries.chars().enumerate().map(entry).collect(), lines);
        taken.iter().flat_map(|entry| entry.text.iter().map(|byte| *byte as char)).collect()
    }

    #[test]
    fn a_line_with_several_entries_counts_once() {
        assert_eq!(last("OOO", 0), "");
        assert_eq!(last("OOO", 2), "OO");
        assert_eq!(last("OooO", 1), "ooO");
        assert_eq!(last("OooOE", 2), "ooOE");
        assert_eq!(last("OEoo", 1), "oo", "a line without an end is one");
        assert_eq!(last("EeOoEO", 2), "eoEO", "pieces of both streams come between each other");
        assert_eq!(last("oO", 9), "oO");
    }
}
