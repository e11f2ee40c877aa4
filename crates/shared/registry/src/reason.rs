//! The reason that a server gives for refusing a request, sanitized for terminals.

use std::fmt;

use serde::Deserialize;

/// The error message of a server, possibly empty. Displayed as `: message`, so that it can follow any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reason(String);

impl Reason {
    /// Reads the body of an error response: the `errors` of the distribution specification (section "Error Codes"), the
    /// `error` of an OAuth2 server (RFC 6749 section 5.2), the `details` of Docker's token server, or plain text.
    pub(crate) fn of(body: &[u8]) -> Reason {
        let text = match serde_json::from_slice::<Body>(body) {
            Ok(body) => body.text(),
            // HTML pages of load balancers have no useful short text.
            Err(_) if body.trim_ascii_start().starts_with(b"<") || body.contains(&0) => String::new(),
            Err(_) => String::from_utf8_lossy(body).into_owned(),
        };
        Reason::from_text(&text)
    }

    pub fn from_text(text: &str) -> Reason {
        Reason(error_chain::one_line(text))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { Ok(()) } else { write!(f, ": {}", self.0) }
    }
}

#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Body {
    errors: Vec<Entry>,
    error: Text,
    error_description: Text,
    message: Text,
    details: Text,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    code: Text,
    message: Text,
}

/// A string; any other JSON value is read as an empty one.
#[derive(Default, Deserialize)]
#[serde(from = "serde_json::Value")]
struct Text(String);

impl From<serde_json::Value> for Text {
    fn from(value: serde_json::Value) -> Text {
        Text(value.as_str().unwrap_or_default().to_owned())
    }
}

impl Body {
    fn text(&self) -> String {
        let entries = self.errors.iter().map(|entry| join(&[&entry.code, &entry.message], ": "));
        let entries: Vec<String> = entries.filter(|entry| !entry.is_empty()).collect();
        if !entries.is_empty() {
            return entries.join("; ");
        }
        join(&[&self.error, &self.error_description, &self.message, &self.details], ": ")
    }
}

fn join(parts: &[&Text], separator: &str) -> String {
    let parts: Vec<&str> = parts.iter().map(|part| part.0.trim()).filter(|part| !part.is_empty()).collect();
    parts.join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_the_errors_of_registries_and_token_servers() {
        for (body, expected) in [
            (
                r#"{"errors":[{"code":"DENIED","message":"no access","detail":[{"Type":"x"}]}]}"#,
                ": DENIED: no access",
            ),
            (r#"{"errors":[{"code":"A","message":"b"},{"code":"C"},{}]}"#, ": A: b; C"),
            (r#"{"errors":[{"code":7,"message":"b"}],"more":1}"#, ": b"),
            (r#"{"error":"invalid_grant","error_description":"expired"}"#, ": invalid_grant: expired"),
            (r#"{"details":"incorrect username or password"}"#, ": incorrect username or password"),
            (r#"{"errors":null}"#, ": {\"errors\":null}"),
            ("unauthorized\n", ": unauthorized"),
            ("<html><body>502</body></html>", ""),
            ("  <!DOCTYPE html>", ""),
            ("{}", ""),
            ("", ""),
        ] {
            assert_eq!(Reason::of(body.as_bytes()).to_string(), expected, "{body}");
        }
    }

    #[test]
    fn removes_control_characters_and_shortens() {
        let body = "{\"errors\":[{\"code\":\"\\u001b[31mX\",\"message\":\"a\\r\\nb\\u202e\\u0000c\"}]}";
        assert_eq!(Reason::of(body.as_bytes()).as_str(), "[31mX: a bc");
        let long = Reason::of("é".repeat(1000).as_bytes());
        assert_eq!(long.as_str().chars().count(), error_chain::MAX_LINE_CHARS + 3);
        assert!(long.as_str().ends_with("é..."));
    }

    proptest! {
        #[test]
        fn is_one_short_line_of_visible_characters(body in any::<Vec<u8>>(), message in any::<String>()) {
            let json = serde_json::json!({"errors": [{"code": "X", "message": message}]}).to_string();
            for reason in [Reason::of(&body), Reason::of(json.as_bytes())] {
                prop_assert!(reason.as_str().chars().count() <= error_chain::MAX_LINE_CHARS + 3);
                prop_assert!(!reason.as_str().contains(char::is_control));
            }
        }
    }
}
