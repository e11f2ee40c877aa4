//! The names of volumes that stand for a path. Users' data depends on them, so they must never change.
//!
//! A name is a kind and the parts of a path, joined by `--`. If that loses characters, `---` and a hash of the whole
//! text follow. So different paths have different names.

use crate::Name;

/// Returns the volume that stands for a pinned path of a node.
pub fn of_host_path(path: &str) -> Name {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    joined("host", &parts.join("/"))
}

/// Returns the volume for an absolute path in a container of `owner`.
pub fn anonymous(owner: &str, target: &str) -> Name {
    joined("anon", &format!("{owner}{target}"))
}

pub fn is_host_path(volume: &Name) -> bool {
    volume.as_str().starts_with("host--")
}

pub fn is_anonymous(volume: &Name) -> bool {
    volume.as_str().starts_with("anon--")
}

/// Returns the `owner` of a volume that [`anonymous`] has named.
pub fn owner_of(volume: &Name) -> Option<&str> {
    Some(volume.as_str().strip_prefix("anon--")?.split_once("--")?.0)
}

/// Returns the volume for a relative path. `kind` is a word in lower case.
pub fn joined(kind: &str, path: &str) -> Name {
    let parts: Vec<String> = path.split('/').filter_map(label).map(|it| it.to_string()).collect();
    let mut text = parts.iter().fold(kind.to_owned(), |text, part| format!("{text}--{part}"));
    if parts.join("/") != path || text.len() > Name::MAX_LEN {
        let hash = format!("---{:08x}", hash(path));
        text.truncate(Name::MAX_LEN - hash.len());
        text = format!("{}{hash}", text.trim_end_matches('-'));
    }
    Name::new(&text).expect("it consists of names")
}

/// Converts any text to a name without `--`. Long ones end with a hash, so that they stay distinct.
pub fn label(text: &str) -> Option<Name> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut label = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    if label.len() > Name::MAX_LEN {
        label = format!("{}-{:08x}", &label[..Name::MAX_LEN - 9], hash(text));
    }
    Name::new(&label).ok()
}

/// Returns the FNV-1a hash of a text.
pub fn hash(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
