//! Parses `WWW-Authenticate` headers, which list the authentication schemes of a server (RFC 9110 section 11.6.1).

/// One authentication scheme that a server accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Challenge {
    /// In lower case, such as `bearer`.
    pub(crate) scheme: String,
    /// Names in lower case.
    parameters: Vec<(String, String)>,
}

impl Challenge {
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// Returns the challenges of one header. Skips over parts that are malformed.
///
/// Commas separate both challenges and their parameters. A word followed by `=` is therefore a parameter of the
/// challenge before it, and every other word begins a challenge.
pub(crate) fn parse(header: &str) -> Vec<Challenge> {
    let mut challenges: Vec<Challenge> = Vec::new();
    let mut rest = header;
    loop {
        rest = rest.trim_start_matches(|c: char| !is_token(c));
        if rest.is_empty() {
            return challenges;
        }
        let (word, after) = split_token(rest);
        rest = after;
        let Some(value) = after.trim_start().strip_prefix('=') else {
            challenges.push(Challenge { scheme: word.to_ascii_lowercase(), parameters: Vec::new() });
            continue;
        };
        let value = value.trim_start();
        let (value, after) = match value.strip_prefix('"') {
            Some(quoted) => split_quoted(quoted),
            None => {
                let (value, after) = split_token(value);
                (value.to_owned(), after)
            }
        };
        rest = after;
        if let Some(challenge) = challenges.last_mut() {
            challenge.parameters.push((word.to_ascii_lowercase(), value));
        }
    }
}

/// The characters of a token (RFC 9110 section 5.6.2), and `/` and `:`, since some servers do not quote URLs.
fn is_token(c: char) -> bool {
    c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~/:".contains(c)
}

fn split_token(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_token(c)).unwrap_or(text.len()))
}

/// Returns the content of a quoted string, without its escapes, and the text after the closing quote.
fn split_quoted(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (value, &text[at + 1..]),
            '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => value.push(character),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check(header: &str, expected: &[(&str, &[(&str, &str)])]) {
        let parsed = parse(header);
        let seen: Vec<(&str, Vec<(&str, &str)>)> = parsed
            .iter()
            .map(|challenge| {
                let parameters =
                    challenge.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
                (challenge.scheme.as_str(), parameters.collect())
            })
            .collect();
        let expected: Vec<_> = expected.iter().map(|(scheme, list)| (*scheme, list.to_vec())).collect();
        assert_eq!(seen, expected, "{header}");
    }

    #[test]
    fn reads_the_challenges_of_registries() {
        check("", &[]);
        check("Basic", &[("basic", &[])]);
        check("Basic realm=\"Registry Realm\"", &[("basic", &[("realm", "Registry Realm")])]);
        check(
            "Bearer realm=\"https://auth.example/token\",service=\"registry.example\",scope=\"repository:a/b:pull,push\"",
            &[(
                "bearer",
                &[
                    ("realm", "https://auth.example/token"),
                    ("service", "registry.example"),
                    ("scope", "repository:a/b:pull,push"),
                ],
            )],
        );
        check(
            "Negotiate, BEARER Realm = \"https://a/\" , service=b, Basic realm=\"c\"",
            &[
                ("negotiate", &[]),
                ("bearer", &[("realm", "https://a/"), ("service", "b")]),
                ("basic", &[("realm", "c")]),
            ],
        );
        check(
            "Bearer realm=https://a/t,service=b",
            &[("bearer", &[("realm", "https://a/t"), ("service", "b")])],
        );
    }

    #[test]
    fn reads_quoted_strings_with_escapes_and_tolerates_malformed_ones() {
        check(r#"Basic realm="a \"b\", c=\\d""#, &[("basic", &[("realm", r#"a "b", c=\d"#)])]);
        check("Basic realm=\"open", &[("basic", &[("realm", "open")])]);
        check("Basic realm=\"open\\", &[("basic", &[("realm", "open")])]);
        check("realm=\"nobody's\"", &[]);
        check(",,; =\"\" Basic é realm=x", &[("basic", &[("realm", "x")])]);
    }

    proptest! {
        #[test]
        fn never_panics(header in any::<String>(), close in "[Bearealm=\", \\\\é]{0,60}") {
            parse(&header);
            parse(&close);
        }
    }
}
