//! Names that the operating system or other programs define: kernel parameters, limits, devices and hosts.

use serde_json::json;

use super::{Invalid, Leaf, number, text};
use crate::tree::{Kind, Scalar};

/// The limits of setrlimit(2), in lower case and without `RLIMIT_`.
pub const ULIMITS: [&str; 16] = [
    "as",
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

pub(crate) const ULIMIT_PATTERN: &str =
    "^(as|core|cpu|data|fsize|locks|memlock|msgqueue|nice|nofile|nproc|rss|rtprio|rttime|sigpending|stack)$";

/// The soft or hard value of a limit. `None` is unlimited.
pub(crate) const LIMIT: Leaf<Option<u64>> = Leaf {
    expected: "a whole number or `unlimited`",
    read: |scalar| match (scalar.kind(), scalar.text.as_str()) {
        (Kind::Text, "unlimited") => Ok(None),
        (_, "-1") => Err(Invalid::Fix("write `unlimited`".to_owned())),
        (Kind::Int, digits) => number(digits).map(Some).ok_or(Invalid::Value),
        _ => Err(Invalid::Value),
    },
    write: |limit| limit.map_or(json!("unlimited"), |limit| json!(limit)),
    schema: || json!({ "anyOf": [{ "type": "integer", "minimum": 0 }, { "enum": ["unlimited"] }] }),
};

/// Whether a kernel parameter belongs to a network or IPC namespace, so that it does not affect the host. Sources:
/// network_namespaces(7), ipc_namespaces(7).
pub fn is_sysctl(name: &str) -> bool {
    const OF_IPC: [&str; 8] =
        ["msgmax", "msgmnb", "msgmni", "sem", "shmall", "shmmax", "shmmni", "shm_rmid_forced"];
    match name.strip_prefix("net.").or(name.strip_prefix("fs.mqueue.")) {
        Some(rest) => name.len() <= 253 && rest.split('.').all(is_label),
        None => name.strip_prefix("kernel.").is_some_and(|rest| OF_IPC.contains(&rest)),
    }
}

pub(crate) const SYSCTL_PATTERN: &str = r"^((net|fs\.mqueue)(\.[A-Za-z0-9_-]{1,63})+|kernel\.(msg(max|mnb|mni)|sem|shm(all|max|mni|_rmid_forced)))$";

pub(crate) const SYSCTL_VALUE: Leaf<String> = Leaf {
    expected: "a number, or a text of one line",
    read: |scalar| {
        let value = if scalar.kind() == Kind::Int { &scalar.text } else { text(scalar)? };
        let fits =
            (1..=1_024).contains(&value.len()) && !value.contains(|c: char| c.is_control() && c != '\t');
        if fits { Ok(value.to_owned()) } else { Err(Invalid::Value) }
    },
    write: |value| json!(value),
    schema: || json!({ "anyOf": [{ "type": "integer" }, { "type": "string", "minLength": 1, "maxLength": 1024 }] }),
};

fn is_label(label: &str) -> bool {
    (1..=63).contains(&label.len()) && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b))
}

/// Whether a text can be a further name of a service: labels of lower-case letters, digits, `_` and `-`, with dots.
pub fn is_alias(name: &str) -> bool {
    name.len() <= 253 && name.split('.').all(is_label) && !name.contains(|c: char| c.is_ascii_uppercase())
}

pub(crate) const ALIAS: Leaf<String> = Leaf {
    expected: "a name of lower-case letters, digits, `_`, `-` and `.`",
    read: |scalar| match text(scalar)? {
        name if is_alias(name) => Ok(name.to_owned()),
        name if is_alias(&name.to_lowercase()) => {
            Err(Invalid::Fix(format!("write `{}`; callers may use any case", name.to_lowercase())))
        }
        _ => Err(Invalid::Value),
    },
    write: |name| json!(name),
    schema: || json!({ "type": "string", "pattern": r"^[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*$", "maxLength": 253 }),
};

/// Whether a text can be the host name of a container. Linux allows 64 bytes (sethostname(2)).
pub fn is_host_name(name: &str) -> bool {
    name.len() <= 64 && name.split('.').all(is_label)
}

pub(crate) const HOST_NAME: Leaf<String> = Leaf {
    expected: "a name of at most 64 letters, digits, `_`, `-` and `.`",
    read: |scalar| valid(scalar, is_host_name),
    write: |name| json!(name),
    schema: || json!({ "type": "string", "pattern": r"^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$", "maxLength": 64 }),
};

/// Whether a text is `VENDOR/CLASS=NAME`. Source: the specification of the Container Device Interface, "Kind".
pub fn is_cdi_name(text: &str) -> bool {
    let is_part = |part: &str, inside: &[u8]| {
        let is_end = |c: char| c.is_ascii_alphanumeric();
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || inside.contains(&byte);
        part.starts_with(is_end) && part.ends_with(is_end) && part.bytes().all(allowed)
    };
    let Some((kind, name)) = text.split_once('=') else { return false };
    let Some((vendor, class)) = kind.split_once('/') else { return false };
    text.len() <= 512 && is_part(vendor, b"_-.") && is_part(class, b"_-.") && is_part(name, b"_-.:")
}

pub(crate) const CDI_NAME: Leaf<String> = Leaf {
    expected: "a name of the Container Device Interface, such as `nvidia.com/gpu=all`",
    read: |scalar| valid(scalar, is_cdi_name),
    write: |name| json!(name),
    schema: || json!({ "type": "string", "pattern": "^[A-Za-z0-9_.-]+/[A-Za-z0-9_.-]+=[A-Za-z0-9_.:-]+$" }),
};

/// Returns the text of a scalar if it follows a rule.
pub(crate) fn valid(scalar: &Scalar, is_valid: fn(&str) -> bool) -> Result<String, Invalid> {
    Some(text(scalar)?).filter(|text| is_valid(text)).map(str::to_owned).ok_or(Invalid::Value)
}
