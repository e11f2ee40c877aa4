//! Notices about missing lines in the logs of containers.

use crate::v1::{LogLine, OutputStream};

impl LogLine {
    /// Whether the line says that output of the main container is missing.
    pub fn reports_gap(&self) -> bool {
        // Releases below feature level 22 send no flag. Their notices can no longer change.
        let marks: &[&str] = match self.container.as_str() {
            "main" => &["wharf: lines are missing here: ", " log entries before this one were dropped: "],
            "wharf" => &["the logs of this replica cannot be read: "],
            _ => return false,
        };
        let has_mark = || marks.iter().any(|mark| String::from_utf8_lossy(&self.text).contains(mark));
        self.stream() == OutputStream::Stderr && self.is_gap.unwrap_or_else(has_mark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_counts_only_without_the_flag() {
        let check = |is_gap, text: &'static str| {
            let (container, stream) = ("main".to_owned(), OutputStream::Stderr.into());
            LogLine { container, stream, is_gap, text: text.into(), ..LogLine::default() }.reports_gap()
        };
        let notice = "wharf: lines are missing here: older log files were rotated away";
        assert!(check(Some(true), "any words") && check(None, notice));
        assert!(!check(Some(false), notice) && !check(None, "any words"));
    }
}
