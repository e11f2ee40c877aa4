//! Prepares the output of a failed check for its report, which viewers, notifications and the logs of CI jobs get.
//!
//! A failing command often prints its arguments, such as a URL with a password.

use model::{
    FailedCheck,
    value_set::{inner_passwords, url_encoded},
};

/// Shorter texts occur by chance, and their masks would reveal them.
const MIN_HIDDEN_BYTES: usize = 4;

/// Returns the end of the output, without these values. Their lines and inner passwords are also hidden singly.
pub(super) fn reported(output: &str, secrets: &[Vec<u8>]) -> String {
    let mut is_hidden = vec![false; output.len()];
    for secret in secrets {
        let (text, encoded) = (String::from_utf8_lossy(secret), url_encoded(secret));
        let parts = text.lines().map(str::trim).chain([encoded.as_str()]).chain(inner_passwords(&text));
        for part in parts.filter(|part| part.len() >= MIN_HIDDEN_BYTES) {
            output.match_indices(part).for_each(|(start, _)| is_hidden[start..start + part.len()].fill(true));
        }
    }
    let mut masked = String::new();
    for (index, character) in output.char_indices() {
        if !is_hidden[index] {
            masked.push(character);
        } else if index == 0 || !is_hidden[index - 1] {
            masked.push_str("***");
        }
    }
    let start = masked.ceil_char_boundary(masked.len().saturating_sub(FailedCheck::MAX_OUTPUT_BYTES));
    masked.split_off(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_secrets_are_hidden_in_each_of_their_forms() {
        let secrets = [
            "p@ss wörd",
            "abc",
            "first line\nsecond line\n",
            "wörd and more",
            "db://u:in-url@db?Password=in-query&a=b",
        ]
        .map(Vec::from);
        for (output, expected) in [
            ("login with p@ss wörd failed", "login with *** failed"),
            ("db://app:p%40ss%20w%C3%B6rd@db: refused", "db://app:***@db: refused"),
            ("bad key: second line", "bad key: ***"),
            ("p@ss wörd and more!", "***!"),
            ("tried in-url, in-query", "tried ***, ***"),
            ("abc", "abc"),
        ] {
            assert_eq!(reported(output, &secrets), expected);
        }
    }

    #[test]
    fn the_limit_of_the_length_cuts_no_value() {
        let rest = "x".repeat(FailedCheck::MAX_OUTPUT_BYTES - 5);
        assert_eq!(
            reported(&format!("a long password{rest}"), &["long password".into()]),
            format!("a ***{rest}")
        );
    }
}
