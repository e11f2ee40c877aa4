//! Text for users: plurals, untrusted text, the order of names and suggestions for misspelt ones.

use std::cmp::Ordering;

pub use model::listing::shell_word;

/// Puts each item on [`one_line`].
pub fn lines(items: impl IntoIterator<Item = String>) -> String {
    items.into_iter().map(|item| one_line(&item) + "\n").collect()
}

/// Whether a character controls a terminal, or changes the lines or the writing direction.
fn steers(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces line breaks and other control characters with the escapes of JSON, such as `\n` and `\u001b`.
pub fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\r' | '\t' => line.extend(c.escape_default()),
            c if steers(c) => line.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => line.push(c),
        }
    }
    line
}

/// Makes the output of a program safe for a terminal, on one line. Colours are removed. Other control characters and those that
/// change the writing direction become dots.
pub fn printable(text: &str) -> String {
    let plain = anstream::adapter::strip_str(text).to_string().replace('\t', "    ");
    plain.chars().map(|c| if steers(c) { '·' } else { c }).collect()
}

/// Formats a number with a noun: `1 replica`, `3 replicas`.
pub fn count(number: impl Into<u64>, what: &str) -> String {
    match number.into() {
        1 => format!("1 {what}"),
        number => format!("{number} {what}s"),
    }
}

/// Returns the most similar name in `known`, for suggestions; `None` if no name is similar. At most a third of the letters
/// can differ, so that an unrelated word is never suggested.
pub fn nearest<'a>(wanted: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let scored = known.into_iter().map(|name| (strsim::normalized_damerau_levenshtein(wanted, name), name));
    let best = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best.0 >= 0.66).then_some(best.1)
}

/// Compares names like people do: `host-2` comes before `host-10`.
pub fn by_name(a: &str, b: &str) -> Ordering {
    let (mut a, mut b) = (a, b);
    loop {
        let digits = |text: &str| text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (in_a, in_b) = (digits(a), digits(b));
        if in_a > 0 && in_b > 0 {
            let (one, other) = (a[..in_a].trim_start_matches('0'), b[..in_b].trim_start_matches('0'));
            let ordering = one.len().cmp(&other.len()).then_with(|| one.cmp(other));
            if ordering.is_ne() {
                return ordering;
            }
            (a, b) = (&a[in_a..], &b[in_b..]);
            continue;
        }
        let (mut rest_a, mut rest_b) = (a.chars(), b.chars());
        match (rest_a.next(), rest_b.next()) {
            (None, None) => return Ordering::Equal,
            (one, other) if one != other => return one.cmp(&other),
            _ => (a, b) = (rest_a.as_str(), rest_b.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_shell_reads_quoted_words_unchanged() {
        for word in ["web", "", "new disk", "it's", "$HOME `id` \\ \" ! * ; # ~", "=a", "größer"] {
            let script = format!("printf '[%s]' {}", shell_word(word));
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[{word}]"));
        }
    }
}
