//! Names in wharf, which are DNS labels, for the names and paths of a project.

use std::path::{Component, Path};

use model::Name;
pub(super) use model::volume_names::{hash, label};

/// Returns the name of a service in wharf, such as `my-db` for `my_db`. `None` if it has no letter or digit.
///
/// If several services of a project have the same result, all but one get a suffix.
pub fn service_name(name: &str) -> Option<Name> {
    Name::new(name).ok().or_else(|| label(name))
}

/// Returns the namespace of a project. `None` if its name has no letter or digit.
pub fn namespace_name(project_name: &str) -> Option<Name> {
    service_name(project_name)
}

/// Returns the name for a text that begins with a word, or else the name `unnamed`.
pub(super) fn label_or_unnamed(text: &str) -> Name {
    service_name(text).unwrap_or_else(|| Name::new("unnamed").expect("it is a name"))
}

/// Returns the first of `wanted`, `wanted-2`, `wanted-3` and so on that is free.
pub(super) fn unique(wanted: &str, is_taken: impl Fn(&Name) -> bool) -> Name {
    let mut name = label_or_unnamed(wanted);
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = label_or_unnamed(&format!("{wanted}-{number}"));
    }
    name
}

/// Returns a path relative to the project directory, such as `./conf` or `../data`. It is the same on all machines.
pub(super) fn relative(path: &Path, directory: &Path) -> String {
    let shared = path.components().zip(directory.components()).take_while(|(a, b)| a == b).count();
    let up = directory.components().skip(shared).map(|_| "..".to_owned());
    let name = |component: Component<'_>| component.as_os_str().to_string_lossy().into_owned();
    let mut parts: Vec<String> = up.chain(path.components().skip(shared).map(name)).collect();
    if parts.first().is_none_or(|first| first != "..") {
        parts.insert(0, ".".to_owned());
    }
    parts.join("/")
}

/// Returns words for the name of an object that is made from a relative path.
pub(super) fn of_path(relative: &str) -> String {
    match relative {
        "." => "project".to_owned(),
        _ => relative.replace("..", "up"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_names_to_labels_and_keeps_long_ones_distinct() {
        let name = |text: &str| service_name(text).map(|name| name.to_string());
        assert_eq!(["My_DB.1", "a--b", "_"].map(name), [Some("my-db-1".into()), Some("a--b".into()), None]);
        let [first, second] = ["1", "2"].map(|end| name(&format!("{}{end}", "x".repeat(80))));
        assert!(first.is_some() && first != second);
    }

    #[test]
    fn writes_paths_relative_to_the_project() {
        let shown = |path: &str| relative(Path::new(path), Path::new("/srv/shop"));
        assert_eq!(["/srv/shop", "/srv/shop/a/b", "/srv/files"].map(shown), [".", "./a/b", "../files"]);
    }
}
