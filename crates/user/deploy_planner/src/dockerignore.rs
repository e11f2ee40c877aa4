//! The files that a builder leaves out of a context. Source: Docker's manual, "Build context".

use regex::{RegexSet, escape};

#[derive(Debug)]
pub struct Rules {
    /// Each matches a path, or one of its folders.
    patterns: RegexSet,
    /// For each rule with `!`: its text up to the first wildcard.
    exceptions: Vec<Option<String>>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Unusable {
    Invalid,
    TooMany,
}

impl Rules {
    pub const MAX: usize = 2_000;

    pub fn parse(text: &str) -> Result<Rules, Unusable> {
        let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#'));
        let (mut patterns, mut exceptions) = (Vec::new(), Vec::new());
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            if patterns.len() == Rules::MAX {
                return Err(Unusable::TooMany);
            }
            let (is_exception, path) =
                (line.starts_with('!'), clean(line.strip_prefix('!').unwrap_or(line).trim()));
            let fixed = path.split(['*', '?', '[', '\\']).next().unwrap_or_default();
            exceptions.push(is_exception.then(|| fixed.to_owned()));
            patterns.push(format!("(?s)^{}(/|$)", expression(&path, is_exception).ok_or(Unusable::Invalid)?));
        }
        Ok(Rules { patterns: RegexSet::new(patterns).map_err(|_| Unusable::Invalid)?, exceptions })
    }

    /// `path` is relative to the context.
    pub fn ignores(&self, path: &str) -> bool {
        self.ignoring_rule(path).is_some()
    }

    /// Whether nothing in a folder can be part of the context.
    pub fn ignores_all_in(&self, folder: &str) -> bool {
        let may_be_inside = |fixed: &String| fixed.starts_with(folder) || folder.starts_with(fixed);
        self.ignoring_rule(folder)
            .is_some_and(|rule| !self.exceptions[rule..].iter().flatten().any(may_be_inside))
    }

    /// The last matching rule decides.
    fn ignoring_rule(&self, path: &str) -> Option<usize> {
        self.patterns.matches(path).iter().next_back().filter(|rule| self.exceptions[*rule].is_none())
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

/// Builders differ in whether `**` matches a part of a name. In doubt, a file is an input, so only exceptions do that.
fn expression(mut pattern: &str, is_exception: bool) -> Option<String> {
    let mut result = String::new();
    while let Some(first) = pattern.chars().next() {
        let rest = &pattern[first.len_utf8()..];
        let (part, rest) = match first {
            '*' if rest == "*" => (".*".to_owned(), ""),
            '*' if is_exception && rest.starts_with('*') && !rest.starts_with("*/") => {
                (".*".to_owned(), &rest[1..])
            }
            '*' if rest.starts_with('*') => ("(.*/)?".to_owned(), rest[1..].trim_start_matches('/')),
            '*' => ("[^/]*".to_owned(), rest),
            '?' => ("[^/]".to_owned(), rest),
            '[' => {
                let (class, rest) = rest.split_once(']')?;
                // These have another meaning in a regular expression.
                let is_plain = !["[", "&&", "--", "~~"].iter().any(|operator| class.contains(operator));
                (is_plain.then(|| format!("[{class}]"))?, rest)
            }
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
