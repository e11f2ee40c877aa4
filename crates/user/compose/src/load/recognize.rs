//! Tells Compose files from manifests.

use manifest::{Source, extended_yaml};

/// Whether a text is a Compose file or a Swarm stack file, even one with errors, or one that only overrides another.
pub fn is_compose(text: &str) -> bool {
    let keys = top_level_keys(text);
    let has = |wanted: &[&str]| keys.iter().any(|key| wanted.contains(&key.as_str()));
    let is_fragment = |key: &String| {
        key.starts_with("x-")
            || ["name", "version", "networks", "volumes", "configs", "secrets"].contains(&key.as_str())
    };
    let has_only_fragments = keys.iter().all(is_fragment) && keys.iter().any(|key| key != "name");
    !has(&["apiVersion", "kind"]) && (has(&["services", "include"]) || has_only_fragments)
}

/// Returns the top-level keys of all documents. The lines decide for block style, so that syntax errors do not matter.
fn top_level_keys(text: &str) -> Vec<String> {
    let lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches('\u{feff}'));
    let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with(['#', '%']);
    let lines: Vec<&str> = lines.filter(is_content).filter(|line| !line.starts_with("---")).collect();
    let Some(first) = lines.first() else { return Vec::new() };
    if first.trim_start().starts_with('{') {
        let documents = extended_yaml::parse(Source { name: "", text }).unwrap_or_default();
        let keys = |document: extended_yaml::Node| match document.value {
            extended_yaml::Value::Map(entries) => entries.into_iter().map(|(key, _)| key).collect(),
            _ => Vec::new(),
        };
        return documents.into_iter().flat_map(keys).collect();
    }
    let indentation = &first[..first.len() - first.trim_start().len()];
    let key = |line: &&str| {
        let entry = line.strip_prefix(indentation).filter(|entry| !entry.starts_with(char::is_whitespace))?;
        Some(entry.split_once(':')?.0.trim_end().trim_matches(['"', '\'']).to_owned())
    };
    lines.iter().filter_map(key).collect()
}
