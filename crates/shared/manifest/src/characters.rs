//! Characters that look like others, or like nothing.
//!
//! Word processors, chats and web pages replace quotes, dashes and spaces by typographic ones. In YAML these are
//! ordinary letters.

/// A character that is easily mistaken for another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LookAlike {
    pub(crate) name: &'static str,
    /// The ASCII character that it looks like. `None` if it is invisible.
    pub(crate) ascii: Option<char>,
}

pub(crate) fn look_alike(c: char) -> Option<LookAlike> {
    let (name, ascii) = match c {
        '\u{a0}' | '\u{202f}' | '\u{2007}' => ("no-break space", Some(' ')),
        '\u{1680}' | '\u{2000}'..='\u{200a}' | '\u{205f}' => ("typographic space", Some(' ')),
        '\u{3000}' => ("full-width space", Some(' ')),
        '\u{85}' | '\u{2028}' | '\u{2029}' => ("line separator", Some(' ')),
        '\u{2800}' | '\u{3164}' | '\u{ffa0}' => ("blank character", Some(' ')),
        '\u{feff}' => ("byte-order mark", None),
        '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{2064}' | '\u{34f}' | '\u{180e}' => {
            ("zero-width character", None)
        }
        '\u{ad}' => ("soft hyphen", None),
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            ("mark of the writing direction", None)
        }
        '“' | '”' | '„' | '‟' | '«' | '»' | '″' => ("typographic quote", Some('"')),
        '‘' | '’' | '‚' | '‛' | '‹' | '›' | '′' => ("typographic quote", Some('\'')),
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("typographic dash", Some('-')),
        '\u{ff01}'..='\u{ff5e}' => {
            // The full-width forms are in the order of ASCII.
            ("full-width character", char::from_u32(u32::from(c) - 0xff01 + 0x21))
        }
        _ => return None,
    };
    Some(LookAlike { name, ascii })
}

/// Whether a character is white space or invisible, but not one of those that YAML skips.
pub(crate) fn is_hidden(c: char) -> bool {
    look_alike(c).is_some_and(|found| matches!(found.ascii, None | Some(' ')))
}

/// Like [`is_hidden`], but not for joiners, which are part of emoji and of some scripts.
pub(crate) fn is_stray(c: char) -> bool {
    is_hidden(c) && !matches!(c, '\u{200c}' | '\u{200d}')
}

pub(crate) fn is_quote(c: char) -> bool {
    look_alike(c).is_some_and(|found| matches!(found.ascii, Some('"' | '\'')))
}

/// Formats a character for messages: `a no-break space (U+00A0)`.
pub(crate) fn describe(c: char) -> String {
    let name = look_alike(c).map_or("character", |found| found.name);
    format!("a {name} (U+{:04X})", u32::from(c))
}

/// Returns the first look-alike of a text, and the text that was most likely meant: with ASCII characters instead, and
/// without quotes around it. `None` if there is no look-alike.
pub(crate) fn corrected(text: &str) -> Option<(char, String)> {
    let first = text.chars().find(|c| look_alike(*c).is_some())?;
    let plain = text.chars().filter_map(|c| look_alike(c).map_or(Some(c), |found| found.ascii));
    let plain: String = plain.collect();
    let plain = plain.trim();
    let unquoted = ['"', '\''].iter().find_map(|quote| plain.strip_prefix(*quote)?.strip_suffix(*quote));
    Some((first, unquoted.unwrap_or(plain).to_owned()))
}

/// Returns how to write the name of a field that contains a look-alike. `None` if there is none, or if the result would
/// not be a name either.
pub(crate) fn name_fix(name: &str, is_good: impl Fn(&str) -> bool) -> Option<String> {
    let (found, meant) = corrected(name)?;
    // A full-width colon and the value after it are part of the name.
    let (name, value) =
        meant.split_once(':').map_or((meant.as_str(), None), |(name, value)| (name, Some(value)));
    let value = value.map(|value| format!(": {}", value.trim_start())).unwrap_or_default();
    is_good(name).then(|| format!("it contains {}: write `{name}{value}`", describe(found)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_text_that_was_meant() {
        let meant = |text: &str| corrected(text).map(|(_, meant)| meant);
        assert_eq!(meant("“8080”"), Some("8080".to_owned()));
        assert_eq!(meant("web\u{200b}"), Some("web".to_owned()));
        assert_eq!(meant("\u{a0}web\u{a0}1 "), Some("web 1".to_owned()));
        assert_eq!(meant("——port"), Some("--port".to_owned()));
        assert_eq!(meant("ｗｅｂ：１"), Some("web:1".to_owned()));
        assert_eq!(meant("caf\u{e9} \"x\""), None);
        assert_eq!(describe('\u{a0}'), "a no-break space (U+00A0)");
    }
}
