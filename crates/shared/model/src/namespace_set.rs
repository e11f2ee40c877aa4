//! Sets of namespaces, given by names and by patterns such as `shop-pr-*`.
//!
//! A pattern always ends in `-*`, so `shop-*` includes neither `shop` nor `shopping`, and no pattern includes everything.

use std::{collections::BTreeSet, fmt, str::FromStr};

use crate::{Name, id::NameError, quantity::debug_as_display};

/// One namespace, or all whose names begin in the same way.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NamespacePattern {
    Exact(Name),
    /// `NAME-*`, including namespaces that do not exist yet.
    Below(Name),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamespacePatternError {
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("`*` can only be the end of a pattern, after a name and `-`, as in `shop-pr-*`")]
    Wildcard,
}

impl NamespacePattern {
    pub fn matches(&self, namespace: &str) -> bool {
        match self {
            NamespacePattern::Exact(name) => name.as_str() == namespace,
            NamespacePattern::Below(name) => {
                namespace.strip_prefix(name.as_str()).is_some_and(|rest| rest.starts_with('-'))
            }
        }
    }
}

impl FromStr for NamespacePattern {
    type Err = NamespacePatternError;
    fn from_str(text: &str) -> Result<NamespacePattern, NamespacePatternError> {
        match text.strip_suffix("-*") {
            Some(name) if !name.contains('*') => Ok(NamespacePattern::Below(name.parse()?)),
            None if !text.contains('*') => Ok(NamespacePattern::Exact(text.parse()?)),
            Some(_) | None => Err(NamespacePatternError::Wildcard),
        }
    }
}

impl fmt::Display for NamespacePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NamespacePattern::Exact(name) => write!(f, "{name}"),
            NamespacePattern::Below(name) => write!(f, "{name}-*"),
        }
    }
}

debug_as_display!(NamespacePattern);

impl From<Name> for NamespacePattern {
    fn from(name: Name) -> NamespacePattern {
        NamespacePattern::Exact(name)
    }
}

/// The namespaces that match at least one of several patterns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamespaceSet(BTreeSet<NamespacePattern>);

impl NamespaceSet {
    /// Returns the set in words: `namespace shop`, `namespaces shop, pr-*`.
    pub fn describe(&self) -> String {
        match self.texts().as_slice() {
            [] => "no namespace".to_owned(),
            [name] if !self.has_wildcard() => format!("namespace {name}"),
            names => format!("namespaces {}", names.join(", ")),
        }
    }

    pub fn contains(&self, namespace: &(impl std::borrow::Borrow<str> + ?Sized)) -> bool {
        self.0.iter().any(|pattern| pattern.matches(namespace.borrow()))
    }

    pub fn iter(&self) -> impl Iterator<Item = &NamespacePattern> {
        self.0.iter()
    }

    /// Returns the names and patterns as users write them.
    pub fn texts(&self) -> Vec<String> {
        self.0.iter().map(NamespacePattern::to_string).collect()
    }

    /// Returns the number of names and patterns.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_wildcard(&self) -> bool {
        self.0.iter().any(|pattern| matches!(pattern, NamespacePattern::Below(_)))
    }
}

impl<P: Into<NamespacePattern>> FromIterator<P> for NamespaceSet {
    fn from_iter<I: IntoIterator<Item = P>>(patterns: I) -> NamespaceSet {
        NamespaceSet(patterns.into_iter().map(Into::into).collect())
    }
}

impl<P: Into<NamespacePattern>, const N: usize> From<[P; N]> for NamespaceSet {
    fn from(patterns: [P; N]) -> NamespaceSet {
        patterns.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_pattern_matches_only_longer_names_after_a_hyphen() {
        let set: NamespaceSet =
            ["shop-pr-*", "web"].map(|text| text.parse::<NamespacePattern>().unwrap()).into();
        for name in ["shop-pr-1", "shop-pr-a-b", "web"] {
            assert!(set.contains(name), "{name}");
        }
        for name in ["shop", "shop-pr", "shop-prod", "x-shop-pr-1", "web-1"] {
            assert!(!set.contains(name), "{name}");
        }
    }

    #[test]
    fn other_wildcards_are_refused() {
        for text in ["*", "-*", "shop*", "*-pr", "shop-*-db", "*-*", "shop-**", "Shop-*", "shop--*"] {
            assert!(text.parse::<NamespacePattern>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn accepted_patterns_are_written_as_they_were_read(text in "[ab*é-]{0,6}") {
            if let Ok(pattern) = text.parse::<NamespacePattern>() {
                prop_assert_eq!(pattern.to_string(), text);
                prop_assert!(!pattern.matches("other"));
            }
        }
    }
}
