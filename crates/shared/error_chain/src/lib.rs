//! Formats an error together with its sources, for logs and for messages that leave the process as text.
//!
//! Errors in this workspace do not repeat their source in their own message. So the whole chain must be formatted once,
//! where the error is handled.

use std::error::Error;

/// Returns the message of `error` and of all its sources on one line, separated by colons.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

/// The longest text that [`one_line`] keeps, in characters.
pub const MAX_LINE_CHARS: usize = 300;

/// Returns one line of limited length, without characters that control a terminal or reorder text.
pub fn one_line(text: &str) -> String {
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
    };
    // Truncates first, which also limits the work.
    let shortened: String = text.chars().take(4 * MAX_LINE_CHARS).collect();
    let visible = shortened.replace(['\n', '\r', '\t'], " ").replace(is_invisible, "");
    let words: Vec<&str> = visible.split_whitespace().collect();
    let line = words.join(" ");
    if line.chars().count() <= MAX_LINE_CHARS {
        return line;
    }
    line.chars().take(MAX_LINE_CHARS).chain("...".chars()).collect()
}

#[cfg(test)]
mod tests {
    use std::{fmt, io};

    use super::*;

    #[derive(Debug)]
    struct Outer(io::Error);

    impl fmt::Display for Outer {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("the file cannot be read")
        }
    }

    impl Error for Outer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(&self.0)
        }
    }

    #[test]
    fn sources_follow_their_error() {
        assert_eq!(chain(&Outer(io::Error::other("no such host"))), "the file cannot be read: no such host");
    }
}
