//! Lists of names, and words of commands, in messages.

use std::fmt::Display;

/// Joins at most `limit` items with commas, and counts the others: `a, b and 3 more`.
pub fn first_few(items: impl IntoIterator<Item = impl Display>, limit: usize) -> String {
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(limit).map(|item| item.to_string())).join(", ");
    match items.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Returns a word as a POSIX shell has to get it.
pub fn shell_word(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_the_items_beyond_the_limit() {
        assert_eq!([0, 2, 5].map(|count| first_few(1..=count, 2)), ["", "1, 2", "1, 2 and 3 more"]);
    }
}
