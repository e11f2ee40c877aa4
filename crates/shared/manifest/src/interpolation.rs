//! Variables in texts, as the Compose specification defines them in its chapter "Interpolation".
//!
//! | form | result |
//! |---|---|
//! | `$NAME`, `${NAME}` | the value, or nothing if the variable is not set |
//! | `${NAME-text}` | `text` if the variable is not set |
//! | `${NAME+text}` | `text` if it is set, else nothing |
//! | `${NAME?text}` | an error with `text` if it is not set |
//! | `$$` | a dollar sign |
//!
//! With a colon before `-`, `+` or `?`, an empty variable counts as not set. `text` can contain variables. A dollar sign
//! before any other character is literal. Manifests have stricter variables of their own: see `variables.rs`.

use crate::{MAX_BYTES, ReadVariable};

/// Limit of the variables inside each other.
const MAX_DEPTH: usize = 32;

/// A text with the values of its variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interpolated {
    pub text: String,
    /// The variables that have neither a value nor a default. Compose warns about them.
    pub unset: Vec<String>,
}

/// The messages contain nothing of the text, which may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("`${{` does not begin a variable such as `${{NAME}}` or `${{NAME:-default}}`")]
    Malformed,
    #[error("a variable that is required with `?` has no value")]
    Required { name: String, reason: String },
    #[error("more than {MAX_DEPTH} variables are inside each other")]
    TooDeep,
    #[error("the values of variables have more than {MAX_BYTES} bytes")]
    TooLarge,
}

/// Replaces the variables in a text. Their values are not searched for further variables.
pub fn interpolate(text: &str, read: ReadVariable<'_>) -> Result<Interpolated, Error> {
    let mut result = Interpolated::default();
    result.append(text, read, 0)?;
    Ok(result)
}

impl Interpolated {
    fn append(&mut self, text: &str, read: ReadVariable<'_>, depth: usize) -> Result<(), Error> {
        if depth > MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            self.text.push_str(before);
            let (name, operation, behind) = match after.strip_prefix('{') {
                Some(inside) => {
                    let end = closing_brace(inside).ok_or(Error::Malformed)?;
                    let (name, operation) = split_name(&inside[..end]).ok_or(Error::Malformed)?;
                    (name, operation, &inside[end + 1..])
                }
                None => match split_name(after) {
                    Some((name, behind)) => (name, "", behind),
                    None => {
                        self.text.push('$');
                        rest = after.strip_prefix('$').unwrap_or(after);
                        continue;
                    }
                },
            };
            self.append_variable(name, operation, read, depth)?;
            if self.text.len() > MAX_BYTES {
                return Err(Error::TooLarge);
            }
            rest = behind;
        }
        self.text.push_str(rest);
        Ok(())
    }

    /// `operation` is the text between the name and the closing brace.
    fn append_variable(
        &mut self,
        name: &str,
        operation: &str,
        read: ReadVariable<'_>,
        depth: usize,
    ) -> Result<(), Error> {
        let value = read(name);
        if operation.is_empty() {
            self.unset.extend(value.is_none().then(|| name.to_owned()));
            self.text.push_str(&value.unwrap_or_default());
            return Ok(());
        }
        let (operation, value) = match operation.strip_prefix(':') {
            Some(operation) => (operation, value.filter(|value| !value.is_empty())),
            None => (operation, value),
        };
        match (operation.split_at_checked(1).ok_or(Error::Malformed)?, value) {
            (("-" | "?", _), Some(value)) => self.text.push_str(&value),
            (("-", text), None) | (("+", text), Some(_)) => self.append(text, read, depth + 1)?,
            (("+", _), None) => {}
            (("?", text), None) => {
                let mut reason = Interpolated::default();
                reason.append(text, read, depth + 1)?;
                return Err(Error::Required { name: name.to_owned(), reason: reason.text });
            }
            _ => return Err(Error::Malformed),
        }
        Ok(())
    }
}

/// Splits a text after the name of a variable. `None` if it does not begin with one.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    (end > 0 && !text.starts_with(|c: char| c.is_ascii_digit())).then(|| text.split_at(end))
}

/// Returns the position of the brace that ends a variable: the matching one, or else the last one.
fn closing_brace(inside: &str) -> Option<usize> {
    let mut open = 1_usize;
    let matching = inside.bytes().position(|byte| {
        open = open + usize::from(byte == b'{') - usize::from(byte == b'}');
        open == 0
    });
    matching.or_else(|| inside.rfind('}'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(name: &str) -> Option<String> {
        [("A", "1"), ("EMPTY", ""), ("B", "$A")].iter().find(|it| it.0 == name).map(|it| it.1.to_owned())
    }

    /// The expected texts are those of `docker-compose config`.
    #[test]
    fn replaces_all_forms() {
        for (text, expected) in [
            ("$A ${A} $A.x $B", "1 1 1.x $A"),
            ("$$A $ $1 $- a$", "$A $ $1 $- a$"),
            ("${NO:-d}${EMPTY:-e}${EMPTY-f}${NO-g}${A:-h}", "deg1"),
            ("${A:+h}${EMPTY:+i}${EMPTY+j}${NO+k}", "hj"),
            ("${A:?m}${EMPTY?m}${A:-${NO:?m}}", "11"),
            ("${NO:-${A}x}y}", "1xy}"),
            ("${NO:-{a}} ${A:-a{b}c} ${NO:-$$} ${NO:-{a}", "{a} 1 $ {a"),
        ] {
            let expected = Interpolated { text: expected.to_owned(), unset: Vec::new() };
            assert_eq!(interpolate(text, &read), Ok(expected), "{text}");
        }
        let unset = vec!["NO".to_owned(), "X".to_owned()];
        assert_eq!(interpolate("a$NO${X}", &read), Ok(Interpolated { text: "a".to_owned(), unset }));
    }

    #[test]
    fn refuses_malformed_and_oversized_texts() {
        for text in ["${", "${}", "${1}", "${A B}", "${A:}", "${A:=x}", "${Aü}"] {
            assert_eq!(interpolate(text, &read), Err(Error::Malformed), "{text}");
        }
        let required = Error::Required { name: "EMPTY".to_owned(), reason: "set 1".to_owned() };
        assert_eq!(interpolate("${EMPTY:?set $A}", &read), Err(required));
        let deep = "${NO:-".repeat(10_000) + &"}".repeat(10_000);
        assert_eq!(interpolate(&deep, &read), Err(Error::TooDeep));
        assert_eq!(interpolate("$A$A", &|_| Some("x".repeat(MAX_BYTES))), Err(Error::TooLarge));
    }

    proptest! {
        #[test]
        fn doubled_dollar_signs_keep_any_text(text in "[$A{}:?+ü -]{0,16}") {
            let _ = interpolate(&text, &read);
            prop_assert_eq!(interpolate(&text.replace('$', "$$"), &read).map(|it| it.text), Ok(text));
        }
    }
}
