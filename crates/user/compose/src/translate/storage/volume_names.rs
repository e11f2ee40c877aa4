//! The names of volumes that have none in the project. Users' data depends on them, so they must never change.

pub(super) use model::volume_names::anonymous as of_anonymous;
use model::{Name, volume_names::joined};

/// `shown` is a path relative to the project directory.
pub(super) fn of_folder(shown: &str) -> Name {
    joined("dir", shown.strip_prefix("./").unwrap_or(shown))
}

pub(super) fn of_file(shown: &str) -> Name {
    joined("file", shown.strip_prefix("./").unwrap_or(shown))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn different_sources_have_different_names() {
        let long = ["1", "2"].map(|end| format!("./{}{end}", "ab/".repeat(30)));
        let paths = [
            ".", "..", "../db", "./up/db", "./db", "./a/b", "./a-b", "./a_b", "./a--b", "./A/b", "./ä", "./ö",
        ];
        let folders = paths.into_iter().chain(long.iter().map(String::as_str)).map(of_folder);
        let anonymous = [("a", "/b"), ("a-b", "/c"), ("a", "/b-c")].map(|(name, at)| of_anonymous(name, at));
        let all: Vec<Name> = folders.chain(anonymous).collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "{all:?}");
        assert!(all.iter().all(|name| name.as_str().contains("--")), "{all:?}");
        assert_eq!(of_folder("./data/my-db").as_str(), "dir--data--my-db");
    }
}
