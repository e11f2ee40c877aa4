//! Texts with a certain syntax: names, images, users, signals, capabilities.

use std::fmt::Write as _;

use model::{Capabilities, Name, node::is_label_name, probe::ProbePort};
use serde_json::json;

use super::{Invalid, Leaf, number, text};
use crate::suggest;
use crate::tree::{Kind, Scalar};
use crate::variables::is_variable_name;

/// A DNS label.
pub(crate) const NAME: Leaf<Name> = Leaf {
    expected: "a name of lower-case letters, digits and `-`",
    read: |scalar| {
        let text = text(scalar)?;
        Name::new(text).map_err(|error| {
            let says = format!("is not a name: {error}");
            Invalid::Message(says, near_name(text).map(|name| format!("write `{name}`")))
        })
    },
    write: |name| json!(name.as_str()),
    schema: || json!({ "type": "string", "pattern": NAME_PATTERN }),
};

pub(crate) const NAME_PATTERN: &str = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$";

/// Returns a valid name that is similar to the text.
fn near_name(text: &str) -> Option<Name> {
    let allowed = |c: char| if c.is_ascii_lowercase() || c.is_ascii_digit() { c } else { '-' };
    let mut near: String = text.to_lowercase().chars().map(allowed).take(Name::MAX_LEN).collect();
    while near.contains("--") {
        near = near.replace("--", "-");
    }
    Name::new(near.trim_matches('-')).ok()
}

/// An image reference: `registry:port/path/name:tag@sha256:...`, of which only the name is required.
/// Source: the grammar of distribution/reference, which OCI registries use.
pub(crate) const IMAGE: Leaf<String> = Leaf {
    expected: "an image such as `wharf.local/hello:1`",
    read: |scalar| {
        let text = text(scalar)?;
        image_fault(text)
            .map_or_else(|| Ok(text.to_owned()), |(says, help)| Err(Invalid::Message(says, help)))
    },
    write: |image| json!(image),
    schema: || json!({ "type": "string", "pattern": IMAGE_PATTERN, "maxLength": 1024 }),
};

/// Checks the name of an image that does not come from a manifest.
pub fn check_image(image: &str) -> Result<(), String> {
    match image_fault(image) {
        None => Ok(()),
        Some((says, None)) => Err(format!("{image:?} {says}")),
        Some((says, Some(help))) => Err(format!("{image:?} {says}; {help}")),
    }
}

const IMAGE_PATTERN: &str = "^([a-zA-Z0-9.-]+(:[0-9]{1,5})?/)?[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*(:[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?(@sha256:[0-9a-f]{64})?$";

fn image_fault(image: &str) -> Option<(String, Option<String>)> {
    let wrong = |says: &str, help: Option<String>| Some((format!("is not an image: {says}"), help));
    if image.contains("://") {
        let help = image.split_once("://").map(|(_, rest)| format!("write it without a scheme: `{rest}`"));
        return wrong("it begins with a scheme", help);
    }
    let (tagged, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    if digest.is_some_and(|digest| digest.parse::<model::Digest>().is_err()) {
        return wrong("after `@` comes a digest: `sha256:` and 64 lower-case hex digits", None);
    }
    let last_slash = tagged.rfind('/').map_or(0, |slash| slash + 1);
    let colon = tagged[last_slash..].find(':').map(|colon| last_slash + colon);
    let (name, tag) = colon.map_or((tagged, None), |colon| (&tagged[..colon], Some(&tagged[colon + 1..])));
    if tag == Some("") {
        let help = "write the tag after the colon, or remove the colon to use `latest`";
        return wrong("its tag is empty, as from a variable that is not set", Some(help.to_owned()));
    }
    if let Some(name) = tag.and_then(|tag| tag.strip_prefix('$')).filter(|name| is_variable_name(name)) {
        let help =
            format!("write `${{{name}}}`, and declare it in this document: `variables: {{ {name}: }}`");
        return wrong(&format!("`${name}` is not replaced by a value"), Some(help));
    }
    if let Some(tag) = tag.filter(|tag| !is_tag(tag)) {
        return wrong(&format!("{tag:?} is no tag: a tag has letters, digits, `_`, `.` and `-`"), None);
    }
    let (host, path) = match name.split_once('/') {
        Some((first, rest)) if is_host(first) => (Some(first), rest),
        _ => (None, name),
    };
    if path.len() + host.map_or(0, str::len) > 255 {
        return wrong("its name is longer than 255 characters", None);
    }
    match path.split('/').find(|part| !is_path_part(part)) {
        None => None,
        Some(part) if is_path_part(&part.to_lowercase()) => {
            let lower = image.replacen(path, &path.to_lowercase(), 1);
            wrong("its name has upper-case letters", Some(format!("write `{lower}`")))
        }
        Some("") => wrong("a part of its name is empty", None),
        Some(part) => wrong(
            &format!("{part:?} has other characters than a-z, 0-9, and `.`, `_`, `-` between them"),
            None,
        ),
    }
}

fn is_tag(tag: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    (1..=128).contains(&tag.len()) && tag.chars().all(allowed) && !tag.starts_with(['.', '-'])
}

fn is_host(part: &str) -> bool {
    let (host, port) = part.split_once(':').map_or((part, None), |(host, port)| (host, Some(port)));
    let is_port =
        port.is_none_or(|port| (1..=5).contains(&port.len()) && port.bytes().all(|b| b.is_ascii_digit()));
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let looks_like_one = part.contains(['.', ':']) || host == "localhost";
    looks_like_one && is_port && !host.is_empty() && host.chars().all(allowed)
}

fn is_path_part(part: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let inside = |c: char| alphanumeric(c) || matches!(c, '.' | '_' | '-');
    part.starts_with(alphanumeric) && part.ends_with(alphanumeric) && part.chars().all(inside)
}

pub(crate) const ENV_NAME: Leaf<String> = Leaf {
    expected: "the name of a variable: ASCII characters without spaces and `=`",
    read: |scalar| (super::TEXT.read)(scalar).ok().filter(|name| is_env_name(name)).ok_or(Invalid::Value),
    write: |name| json!(name),
    schema: || json!({ "type": "string", "pattern": ENV_NAME_PATTERN }),
};

/// `user`, `uid`, `user:group` or `uid:gid`.
pub(crate) const USER: Leaf<String> = Leaf {
    expected: "a user: `name`, `uid`, `name:group` or `uid:gid`",
    read: |scalar| {
        let user = match scalar.kind() {
            Kind::Int => scalar.text.as_str(),
            Kind::Text => scalar.text.as_str(),
            Kind::Null | Kind::Bool(_) | Kind::Float => return Err(Invalid::Value),
        };
        let (name, group) = user.split_once(':').map_or((user, None), |(name, group)| (name, Some(group)));
        let good = is_account(name) && group.is_none_or(is_account);
        if good { Ok(user.to_owned()) } else { Err(Invalid::Value) }
    },
    write: |user| user.parse::<u32>().map_or_else(|_| json!(user), |uid| json!(uid)),
    schema: || {
        json!({ "anyOf": [
            { "type": "integer", "minimum": 0, "maximum": MAX_ID },
            { "type": "string", "pattern": "^[A-Za-z0-9_][A-Za-z0-9_.-]*(:[A-Za-z0-9_][A-Za-z0-9_.-]*)?$" },
        ] })
    },
};

/// The name or number of a group.
pub(crate) const GROUP: Leaf<String> = Leaf {
    expected: "the name or number of a group",
    read: |scalar| (USER.read)(scalar).ok().filter(|group| !group.contains(':')).ok_or(Invalid::Value),
    ..USER
};

/// The largest id of a user or group. The next one, with all bits set, means "no change" in system calls. Source:
/// chown(2).
const MAX_ID: u32 = u32::MAX - 1;

fn is_account(name: &str) -> bool {
    if name.bytes().all(|b| b.is_ascii_digit()) {
        // Leading zeros are not allowed, so that each id has only one spelling.
        return name.parse::<u32>().is_ok_and(|id| id <= MAX_ID && id.to_string() == name);
    }
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    name.len() <= 32 && name.chars().all(allowed) && !name.starts_with(['-', '.'])
}

/// The signals in the order of their numbers on x86 and ARM. Source: signal(7), "x86/ARM and most others".
const SIGNALS: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE",
    "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ",
    "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];

pub(crate) const SIGNAL: Leaf<u8> = Leaf {
    expected: "a signal: a name such as `SIGTERM` or a number from 1 to 64",
    read: |scalar| {
        if scalar.kind() == Kind::Int {
            let known = number(&scalar.text).and_then(|signal| u8::try_from(signal).ok());
            return known.filter(|signal| (1..=64).contains(signal)).ok_or(Invalid::Value);
        }
        let written = text(scalar)?.to_ascii_uppercase();
        let name = written.strip_prefix("SIG").unwrap_or(&written);
        let number = SIGNALS.iter().position(|known| *known == name).map(|index| index as u8 + 1);
        number.ok_or_else(|| match suggest::nearest(name, &SIGNALS) {
            Some(near) => Invalid::Fix(format!("did you mean `SIG{near}`?")),
            None if name.starts_with("RT") => {
                Invalid::Fix("write a real-time signal as its number, 34 to 64".to_owned())
            }
            None => Invalid::Value,
        })
    },
    write: |signal| match SIGNALS.get(usize::from(*signal).wrapping_sub(1)) {
        Some(name) => json!(format!("SIG{name}")),
        None => json!(signal),
    },
    schema: || {
        json!({ "anyOf": [
            { "type": "integer", "minimum": 1, "maximum": 64 },
            { "type": "string", "pattern": any_case(&SIGNALS, "SIG") },
        ] })
    },
};

/// Returns a regular expression for any of the words in any case, with or without the prefix.
fn any_case(words: &[&str], prefix: &str) -> String {
    let either_case = |word: &str| {
        word.chars().fold(String::new(), |mut pattern, c| {
            match c.is_ascii_alphabetic() {
                true => write!(pattern, "[{c}{}]", c.to_ascii_lowercase()).unwrap_or_default(),
                false => pattern.push(c),
            }
            pattern
        })
    };
    let words: Vec<String> = words.iter().map(|word| either_case(word)).collect();
    format!("^({})?({})$", either_case(prefix), words.join("|"))
}

/// A capability that may be added.
pub(crate) const ADDED_CAPABILITY: Leaf<String> = Leaf {
    expected: "a capability such as `NET_BIND_SERVICE`",
    read: |scalar| match capability(scalar) {
        Ok(name) if name == "ALL" => {
            let help = "name those that the program needs; capabilities(7) lists them".to_owned();
            Err(Invalid::Message("cannot be `ALL`".to_owned(), Some(help)))
        }
        other => other,
    },
    write: |name| json!(name),
    schema: || json!({ "type": "string", "pattern": any_case(&Capabilities::ALL, "CAP_") }),
};

/// A capability that may be dropped, or `ALL`.
pub(crate) const DROPPED_CAPABILITY: Leaf<String> = Leaf {
    expected: "a capability such as `NET_BIND_SERVICE`, or `ALL`",
    read: capability,
    write: |name| json!(name),
    schema: || {
        let all: Vec<&str> = Capabilities::ALL.into_iter().chain(["ALL"]).collect();
        json!({ "type": "string", "pattern": any_case(&all, "CAP_") })
    },
};

/// Parses the name of a capability and returns it in upper case without `CAP_`.
fn capability(scalar: &Scalar) -> Result<String, Invalid> {
    let written = text(scalar)?.to_ascii_uppercase();
    let name = written.strip_prefix("CAP_").unwrap_or(&written);
    if name == "ALL" || Capabilities::ALL.contains(&name) {
        return Ok(name.to_owned());
    }
    Err(match suggest::nearest(name, &Capabilities::ALL) {
        Some(near) => Invalid::Fix(format!("did you mean `{near}`?")),
        None => Invalid::Fix("capabilities(7) lists them".to_owned()),
    })
}

/// A port number, or the name of one of the replica's ports.
pub(crate) const PROBE_PORT: Leaf<ProbePort> = Leaf {
    expected: "the name of a port, or a number from 1 to 65535",
    read: |scalar| {
        if scalar.kind() == Kind::Int {
            let port = number(&scalar.text).and_then(|port| u16::try_from(port).ok());
            return port.filter(|port| *port > 0).map(ProbePort::Number).ok_or(Invalid::Value);
        }
        Name::new(text(scalar)?).map(ProbePort::Named).map_err(|_| Invalid::Value)
    },
    write: |port| match port {
        ProbePort::Number(number) => json!(number),
        ProbePort::Named(name) => json!(name.as_str()),
    },
    schema: || {
        json!({ "anyOf": [
            { "type": "integer", "minimum": 1, "maximum": 65_535 },
            { "type": "string", "pattern": NAME_PATTERN },
        ] })
    },
};

/// Whether a text can be the name of an environment variable. Programs read names such as `Logging:Level` or `a[0]`.
pub fn is_env_name(name: &str) -> bool {
    // `<<` is the merge key of YAML.
    !matches!(name, "" | "<<") && name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'=')
}

pub(crate) const ENV_NAME_PATTERN: &str = "^[!-<>-~]+$";

pub(crate) const LABEL_NAME_PATTERN: &str = "^[A-Za-z0-9]([A-Za-z0-9_./-]{0,251}[A-Za-z0-9])?$";

/// The name of a label as a value.
pub(crate) const LABEL_NAME: Leaf<String> = Leaf {
    expected: "the name of a label such as `zone`",
    read: |scalar| match text(scalar)? {
        name if is_label_name(name) => Ok(name.to_owned()),
        _ => Err(Invalid::Value),
    },
    write: |name| json!(name),
    schema: || json!({ "type": "string", "pattern": LABEL_NAME_PATTERN }),
};

/// The value of a label. It has one short line, because tables show it.
pub(crate) const LABEL_VALUE: Leaf<String> = Leaf {
    expected: "a text of one line and at most 253 characters",
    read: |scalar| match text(scalar)? {
        value if value.chars().count() > 253 || value.chars().any(char::is_control) => Err(Invalid::Value),
        value => Ok(value.to_owned()),
    },
    write: |value| json!(value),
    schema: || json!({ "type": "string", "maxLength": 253, "pattern": r"^[^\x00-\x1f\x7f-\x9f]*$" }),
};
