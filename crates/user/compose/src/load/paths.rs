//! Absolute paths. Like Compose, it removes `..` from the text and does not ask the file system.

use std::path::{Component, Path, PathBuf};

use super::context::Context;
use crate::Node;

/// Removes `.`, `..` and repeated slashes from an absolute path.
pub(super) fn clean(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = clean.pop(),
            Component::CurDir => {}
            other => clean.push(other),
        }
    }
    clean
}

pub(super) fn folder(file: &Path) -> &Path {
    file.parent().unwrap_or(file)
}

/// Whether a path begins with a drive or a server of Windows.
pub(super) fn is_windows(path: &str) -> bool {
    matches!(path.as_bytes(), [b'A'..=b'Z' | b'a'..=b'z', b':', b'\\' | b'/', ..] | [b'\\', b'\\', ..])
}

/// Whether a text names a repository, an image or another service instead of a file.
pub(super) fn is_remote(path: &str) -> bool {
    path.contains("://") || ["github.com/", "git@", "service:"].iter().any(|start| path.starts_with(start))
}

/// Makes the path in a scalar absolute. Empty paths and those of Windows stay as they are.
pub(super) fn resolve(node: &mut Node, directory: &Path, context: &mut Context<'_>) {
    let Some(text) = node.text().filter(|text| !text.is_empty() && !is_windows(text)) else { return };
    if context.is_verbatim && text.starts_with('$') {
        return;
    }
    let path = match (text.strip_prefix('~'), context.request.variables.get("HOME")) {
        (None, _) => directory.join(text),
        (Some(rest), Some(home)) => directory.join(home).join(rest.trim_start_matches('/')),
        (Some(_), None) => {
            return context.error(
                &node.at,
                "`~` has no meaning, because `HOME` is not set",
                "write the whole path",
            );
        }
    };
    node.set_text(clean(&path).to_string_lossy().into_owned());
}

/// Makes the path in an entry of a map absolute.
pub(super) fn resolve_at(map: &mut Node, key: &str, directory: &Path, context: &mut Context<'_>) {
    if let Some(node) = map.get_mut(key) {
        resolve(node, directory, context);
    }
}
