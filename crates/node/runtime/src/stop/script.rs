//! Recognizes scripts that continue after their trap.
//!
//! The kernel shows only that a shell has a handler, and the commands of a trap look like all others. So the words of the
//! script decide. In any doubt, the trap may exit, and gets the chance to run.

use std::fs;
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;

use super::rules::Trap;

/// The descriptors with the file of the script: that of bash, and that of dash and ash.
const DESCRIPTORS: [u8; 2] = [255, 10];
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Words that can end a loop, or that run commands from elsewhere.
const WAYS_OUT: [&str; 10] =
    ["exit", "EXIT", "break", "return", "exec", "kill", "errexit", "eval", "source", "."];

/// Returns the arguments of a shell and the file that it executes, as far as they can be read.
pub(super) fn read(pid: i32) -> String {
    let mut text = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    DESCRIPTORS.iter().find_map(|descriptor| {
        let path = format!("/proc/{pid}/fd/{descriptor}");
        fs::metadata(&path).ok().filter(|file| file.is_file() && file.len() <= MAX_FILE_BYTES)?;
        // The container can replace the file by a pipe meanwhile.
        let file = fs::File::options().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path);
        file.ok()?.take(MAX_FILE_BYTES).read_to_end(&mut text).ok()
    });
    String::from_utf8_lossy(&text).into_owned()
}

pub(super) fn trap(script: &str) -> Trap {
    let is_separator = |letter: char| letter.is_whitespace() || "\0;&|(){}'\"".contains(letter);
    let words = Vec::from_iter(script.split(is_separator).filter(|word| !word.is_empty()));
    let is_endless = words.windows(3).any(|three| matches!(three, ["while", "true" | ":", "do"]));
    let ends_at_error = words.windows(2).any(|two| {
        (two[0] == "set" || two[0].ends_with("sh")) && two[1].starts_with('-') && two[1].contains('e')
    });
    let has_way_out = ends_at_error || words.iter().any(|word| WAYS_OUT.contains(word));
    if words.contains(&"trap") && is_endless && !has_way_out { Trap::Returns } else { Trap::MayExit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trap_is_known_to_return_only_in_a_loop_without_a_way_out() {
        for (start, expected) in [
            ("sh\0-c\0trap 'echo bye' TERM; while true", Trap::Returns),
            ("#!/bin/sh\ntrap : TERM\nwhile :", Trap::Returns),
            ("trap 'echo bye;exit' TERM; while true", Trap::MayExit),
            ("trap 'over=1' TERM; while [ -z $over ]", Trap::MayExit),
            ("trap clean EXIT; while true", Trap::MayExit),
            (". /functions; trap clean TERM; while true", Trap::MayExit),
            ("set -eu; trap : TERM; while true", Trap::MayExit),
            ("bash\0-ec\0trap : TERM; while true", Trap::MayExit),
            // Shells catch SIGINT by themselves, and end.
            ("while true", Trap::MayExit),
        ] {
            assert_eq!(trap(&format!("{start}; do dump >db.sql; sleep 86400; done")), expected, "{start}");
        }
    }
}
