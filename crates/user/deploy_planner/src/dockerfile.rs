//! Finds what a Dockerfile takes from outside of its context.

use std::collections::{BTreeMap, BTreeSet};

use regex::{Captures, Regex};

/// The longest value of a variable that can be part of the name of an image.
const MAX_VALUE_BYTES: usize = 512;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// The images of `FROM`, `COPY --from` and `RUN --mount`, without the file's own stages.
    pub images: BTreeSet<String>,
    /// Whether `ADD` downloads something without a checksum.
    pub is_remote: bool,
}

/// `arguments` are those of the build.
pub fn sources(text: &str, arguments: &BTreeMap<String, String>) -> Sources {
    let variable = Regex::new(r"\$(?:(\w+)|\{(\w+)(?::?-([^}]*))?\})").expect("the expression is valid");
    let (mut found, mut values) = (Sources::default(), arguments.clone());
    let mut stages = BTreeSet::from(["scratch".to_owned()]);
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_end);
    let lines = Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.trim_start().starts_with('#')));
    for line in lines.join("\n").replace("\\\n", "").lines() {
        let line = variable.replace_all(line, |used: &Captures<'_>| {
            let value = used.get(1).or(used.get(2)).and_then(|name| values.get(name.as_str()));
            let value =
                value.map(String::as_str).filter(|it| !it.is_empty()).or(used.get(3).map(|it| it.as_str()));
            String::from_iter(value.unwrap_or_default().chars().take(MAX_VALUE_BYTES))
        });
        let line = line.replace(['"', '\''], "");
        let mut words = line.split_whitespace();
        let instruction = words.next().unwrap_or_default().to_ascii_uppercase();
        let flags = Vec::from_iter(words.clone().take_while(|word| word.starts_with("--")));
        let mut operands = words.skip(flags.len());
        let settings = flags.iter().flat_map(|flag| flag.trim_start_matches("--mount=").split(','));
        let mut images =
            Vec::from_iter(settings.filter_map(|it| it.trim_start_matches("--").strip_prefix("from=")));
        let mut stage = None;
        match instruction.as_str() {
            "ARG" | "ENV" => {
                for (name, value) in operands.filter_map(|word| word.split_once('=')) {
                    values.entry(name.to_owned()).or_insert_with(|| value.to_owned());
                }
            }
            "FROM" => {
                images.extend(operands.next());
                stage = operands.nth(1).map(str::to_lowercase);
            }
            "ADD" if !flags.iter().any(|flag| flag.starts_with("--checksum=")) => {
                found.is_remote |= operands.any(|word| word.contains("://") || word.contains("git@"));
            }
            _ => {}
        }
        images.retain(|name| !stages.contains(&name.to_lowercase()) && name.parse::<u32>().is_err());
        found.images.extend(images.into_iter().map(str::to_owned));
        stages.extend(stage);
    }
    found
}
