//! The files that a builder leaves out of a context. Source: Docker's manual, "Build context".

use regex_lite::{Regex, escape};

#[derive(Debug)]
pub struct Rules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    /// Matches a path, or one of its folders.
    pattern: Regex,
    /// For a rule with `!`: its text up to the first wildcard.
    exception: Option<String>,
}

impl Rules {
    /// Returns `None` if a pattern is invalid.
    pub fn parse(text: &str) -> Option<Rules> {
        let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#'));
        let rule = |line: &str| {
            let path = clean(line.strip_prefix('!').unwrap_or(line).trim());
            let fixed = path.split(['*', '?', '[', '\\']).next().unwrap_or_default();
            let exception = line.starts_with('!').then(|| fixed.to_owned());
            Some(Rule { pattern: Regex::new(&format!("(?s)^{}(/|$)", expression(&path)?)).ok()?, exception })
        };
        lines.map(str::trim).filter(|line| !line.is_empty()).map(rule).collect::<Option<_>>().map(Rules)
    }

    /// `path` is relative to the context. The last matching rule decides.
    pub fn ignores(&self, path: &str) -> bool {
        self.0.iter().rfind(|rule| rule.pattern.is_match(path)).is_some_and(|rule| rule.exception.is_none())
    }

    /// Whether nothing in a folder can be part of the context.
    pub fn ignores_all_in(&self, folder: &str) -> bool {
        let mut later = self
            .0
            .iter()
            .rev()
            .take_while(|rule| !rule.pattern.is_match(folder))
            .flat_map(|rule| &rule.exception);
        self.ignores(folder) && !later.any(|fixed| fixed.starts_with(folder) || folder.starts_with(fixed))
    }
}

fn clean(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/').filter(|name| !["", "."].contains(name)) {
        if name != ".." || names.pop_if(|last| *last != "..").is_none() {
            names.push(name);
        }
    }
    names.join("/")
}

fn expression(mut pattern: &str) -> Option<String> {
    let mut result = String::new();
    while let Some(first) = pattern.chars().next() {
        let rest = &pattern[first.len_utf8()..];
        let (part, rest) = match first {
            '*' if rest == "*" => (".*".to_owned(), ""),
            '*' if rest.starts_with('*') => ("(.*/)?".to_owned(), rest[1..].trim_start_matches('/')),
            '*' => ("[^/]*".to_owned(), rest),
            '?' => ("[^/]".to_owned(), rest),
            '[' => rest.split_once(']').map(|(class, rest)| (format!("[{class}]"), rest))?,
            '\\' => {
                let (escaped, rest) = rest.split_at(rest.chars().next()?.len_utf8());
                (escape(escaped), rest)
            }
            _ => (escape(&first.to_string()), rest),
        };
        result += &part;
        pattern = rest;
    }
    Some(result)
}
