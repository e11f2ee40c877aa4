//! Texts with values of configs and secrets: `postgres://shop:${secret.db.password}@db/shop`.
//!
//! `${config.NAME}` and `${secret.NAME}` stand for the only value of a set, `${secret.NAME.KEY}` for one of several.
//! `${secret.NAME | url}` is the value with the escapes of URLs.
//! `$$` stands for a dollar sign. A dollar sign before any other character is literal, so most texts need no escapes.

use model::{Name, TextPart, TextTemplate, ValueRef, ValueSetKind, value_set::is_plain_key};
use serde_json::json;

use super::{Invalid, Leaf, without_nul};

pub(crate) const TEMPLATE: Leaf<TextTemplate> = Leaf {
    expected: "text with values, such as `user:${secret.db-password}`",
    read: |scalar| parse(&without_nul(scalar)?),
    write: |template| json!(write(template)),
    schema: || json!({ "type": "string", "pattern": r"^[^\x00]*$" }),
};

fn parse(text: &str) -> Result<TextTemplate, Invalid> {
    let (mut parts, mut literal, mut rest) = (Vec::new(), String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        literal.push_str(before);
        rest = match after.strip_prefix('{') {
            Some(inside) => {
                let (reference, behind) = inside.split_once('}').ok_or_else(|| {
                    let help = "end it with `}`, or write `$$` for a dollar sign";
                    Invalid::Message("has `${` without `}`".to_owned(), Some(help.to_owned()))
                })?;
                if !literal.is_empty() {
                    parts.push(TextPart::Text(std::mem::take(&mut literal)));
                }
                parts.push(parse_value(reference)?);
                behind
            }
            None => {
                literal.push('$');
                after.strip_prefix('$').unwrap_or(after)
            }
        };
    }
    literal.push_str(rest);
    if !literal.is_empty() {
        parts.push(TextPart::Text(literal));
    }
    Ok(TextTemplate(parts))
}

fn parse_value(text: &str) -> Result<TextPart, Invalid> {
    match text.split_once('|').map(|(reference, filter)| (reference.trim_end(), filter.trim())) {
        None => parse_reference(text).map(TextPart::Value),
        Some((reference, "url")) => parse_reference(reference).map(TextPart::UrlEncoded),
        Some((_, filter)) => {
            let help = "the only one is `| url`, which escapes the value for a URL".to_owned();
            Err(Invalid::Message(format!("has the unknown filter `{filter}`"), Some(help)))
        }
    }
}

fn parse_reference(text: &str) -> Result<ValueRef, Invalid> {
    let invalid = || {
        let message = format!("has `${{{text}}}`, which is not the value of a config or secret");
        let help =
            "write `${secret.NAME}`, `${secret.NAME.KEY}` or the same with `config`; `$$` is a dollar sign";
        Invalid::Message(message, Some(help.to_owned()))
    };
    let (kind, path) = text.split_once('.').ok_or_else(invalid)?;
    let kind = match kind {
        "config" => ValueSetKind::Config,
        "secret" => ValueSetKind::Secret,
        _ => return Err(invalid()),
    };
    let (name, key) = path.split_once('.').map_or((path, None), |(name, key)| (name, Some(key)));
    if key.is_some_and(|key| !is_plain_key(key)) {
        return Err(invalid());
    }
    let name = Name::new(name).map_err(|_| invalid())?;
    Ok(ValueRef { kind, name, key: key.map(str::to_owned), content: None })
}

fn write(template: &TextTemplate) -> String {
    let mut text = String::new();
    for (index, part) in template.0.iter().enumerate() {
        match part {
            TextPart::Text(literal) => {
                let ends = index + 1 == template.0.len();
                let mut characters = literal.chars().peekable();
                while let Some(character) = characters.next() {
                    text.push(character);
                    let is_ambiguous = match characters.peek() {
                        Some(next) => matches!(next, '$' | '{'),
                        None => !ends,
                    };
                    if character == '$' && is_ambiguous {
                        text.push('$');
                    }
                }
            }
            TextPart::Value(ValueRef { kind, name, key, .. })
            | TextPart::UrlEncoded(ValueRef { kind, name, key, .. }) => {
                let key = key.as_ref().map(|key| format!(".{key}")).unwrap_or_default();
                let filter = if matches!(part, TextPart::UrlEncoded(_)) { " | url" } else { "" };
                text.push_str(&format!("${{{}.{name}{key}{filter}}}", kind.as_str()));
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn shown(text: &str) -> String {
        match parse(text) {
            Ok(TextTemplate(parts)) => parts.iter().map(|part| format!("[{}]", shown_part(part))).collect(),
            Err(Invalid::Message(message, _)) => message,
            Err(other) => format!("{other:?}"),
        }
    }

    fn shown_part(part: &TextPart) -> String {
        match part {
            TextPart::Text(text) => text.clone(),
            TextPart::UrlEncoded(value) => format!("url {}", shown_part(&TextPart::Value(value.clone()))),
            TextPart::Value(value) => {
                format!("{} {} {}", value.kind.as_str(), value.name, value.key.as_deref().unwrap_or("-"))
            }
        }
    }

    #[test]
    fn values_are_separated_from_text() {
        for (text, expected) in [
            ("", ""),
            ("plain", "[plain]"),
            ("a:${secret.db}@b", "[a:][secret db -][@b]"),
            ("${config.nginx.mime.types}", "[config nginx mime.types]"),
            ("${secret.db|url}${secret.db.a | url }", "[url secret db -][url secret db a]"),
            ("${secret.db | base64}", "has the unknown filter `base64`"),
            ("$HOME costs 5$ and $$", "[$HOME costs 5$ and $]"),
            ("$${secret.db}", "[${secret.db}]"),
            ("$$${secret.db}", "[$][secret db -]"),
            ("${secret.db", "has `${` without `}`"),
            ("${TAG}", "has `${TAG}`, which is not the value of a config or secret"),
            ("${secret.DB}", "has `${secret.DB}`, which is not the value of a config or secret"),
            ("${secret.db.a/b}", "has `${secret.db.a/b}`, which is not the value of a config or secret"),
        ] {
            assert_eq!(shown(text), expected, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn parses_the_texts_it_writes(text in "([a$ {}]|\\$\\{secret\\.db(\\|url)?\\}){0,8}") {
            if let Ok(template) = parse(&text) {
                prop_assert_eq!(parse(&write(&template)).ok(), Some(template));
            }
        }
    }
}
