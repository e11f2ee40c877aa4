//! The option `--recursive`: adds the subfolders of folders with manifests.

use std::path::{Path, PathBuf};

use crate::{
    args::Subfolders,
    exit::{Failure, OrFail as _},
    manifests::has_manifests,
};

/// Returns the paths, each folder followed by its subfolders in the order of their names. Folders without manifests and
/// hidden folders are left out.
pub fn expand(paths: Vec<PathBuf>, subfolders: Subfolders) -> Result<Vec<PathBuf>, Failure> {
    if !subfolders.recursive {
        return Ok(paths);
    }
    let mut all = Vec::new();
    for path in paths {
        let before = all.len();
        match path.is_dir() {
            true => add_folder(&path, &mut all).or_cannot("read", &path)?,
            false => all.push(path.clone()),
        }
        if all.len() == before {
            let message = format!("{} and its subfolders contain no manifests", path.display());
            return Err(Failure::new(message));
        }
    }
    Ok(all)
}

fn add_folder(folder: &Path, all: &mut Vec<PathBuf>) -> std::io::Result<()> {
    let entries = std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<std::io::Result<Vec<PathBuf>>>()?;
    entries.retain(|path| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    entries.sort();
    if has_manifests(folder) {
        all.push(folder.to_owned());
    }
    // Links are not followed, because they could lead back to a parent.
    let inner = entries.iter().filter(|path| path.is_dir() && !path.is_symlink());
    inner.into_iter().try_for_each(|folder| add_folder(folder, all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_subfolders_that_contain_manifests() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = |name: &str| folder.path().join(name);
        for inner in ["b/c", "a", "empty", ".git"] {
            std::fs::create_dir_all(at(inner)).expect("a folder");
        }
        for file in ["b/c/web.yaml", "a/api.JSON", "empty/notes.txt", "empty/package.json", ".git/x.yaml"] {
            let text = if file == "empty/package.json" { "{}" } else { "{apiVersion: wharf/v1}" };
            std::fs::write(at(file), text).expect("a file");
        }
        std::os::unix::fs::symlink(folder.path(), at("b/loop")).expect("a link");
        let expanded =
            |paths, recursive| expand(paths, Subfolders { recursive }).map_err(|failure| failure.render());
        let root = vec![folder.path().to_owned()];
        assert_eq!(expanded(root.clone(), false), Ok(root.clone()));
        assert_eq!(expanded(root, true), Ok(vec![at("a"), at("b/c")]));
        assert_eq!(expanded(vec!["-".into()], true), Ok(vec!["-".into()]));
        assert!(expanded(vec![at("empty")], true).is_err());
    }
}
