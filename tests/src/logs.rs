//! The logs that a failed test prints. Its files disappear with its private host.

use std::{collections::BTreeSet, fs, path::Path};

const LAST_LINES: usize = 40;

/// Prints an excerpt of each file `*.log` in the folder.
pub(crate) fn print_all_in(folder: &Path) {
    let files: BTreeSet<_> =
        fs::read_dir(folder).into_iter().flatten().flatten().map(|file| file.path()).collect();
    for file in files.iter().filter(|file| file.extension().is_some_and(|extension| extension == "log")) {
        let log = fs::read(file).unwrap_or_default();
        eprintln!("== {}\n{}", file.display(), excerpt(&String::from_utf8_lossy(&log)));
    }
}

/// Returns the last lines, and before them each kind of warning once. The cause of a failure can be minutes old.
pub(crate) fn excerpt(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    let (earlier, last) = lines.split_at(lines.len().saturating_sub(LAST_LINES));
    let mut kinds = BTreeSet::new();
    let warnings = earlier.iter().filter(|line| {
        ["WARN", "ERROR", "error:", "panicked"].iter().any(|word| line.contains(word))
            && kinds.insert(line.replace(|character: char| character.is_ascii_digit(), ""))
    });
    warnings.chain(last).map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpt_keeps_an_early_error_and_omits_its_repetitions() {
        let last = "10:04 INFO ready\n".repeat(LAST_LINES);
        let log = format!("10:01 INFO started\n10:02 ERROR no port\n10:03 ERROR no port\n{last}");
        assert_eq!(excerpt(&log), format!("10:02 ERROR no port\n{last}"));
    }
}
