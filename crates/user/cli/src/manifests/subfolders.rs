//! The option `--recursive`: adds the subfolders of folders with manifests.

use std::path::{Path, PathBuf};

use crate::{
    args::Subfolders,
    exit::{Failure, OrFail as _},
    manifests::{files::names_api_version, has_manifests, projects::is_project},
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

/// Returns an error if a subfolder has manifests and is not among the paths, because `--prune` would delete their
/// objects.
pub(super) fn refuse_unread(paths: &[PathBuf]) -> Result<(), Failure> {
    let named: Vec<PathBuf> = paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let is_named = |folder: &Path| folder.canonicalize().is_ok_and(|folder| named.contains(&folder));
    for path in paths.iter().filter(|path| path.is_dir()) {
        let mut folders = Vec::new();
        add_folder(path, &mut folders).or_cannot("read", path)?;
        if let Some(unread) = folders.iter().find(|folder| !is_named(folder) && names_api_version(folder)) {
            let message = format!(
                "the manifests in {} are not read, so --prune could delete their objects; nothing was changed",
                unread.display()
            );
            return Err(Failure::new(message).help(
                "add --recursive; if they are another application, name the files instead of the folder",
            ));
        }
    }
    Ok(())
}

fn add_folder(folder: &Path, all: &mut Vec<PathBuf>) -> std::io::Result<()> {
    let entries = std::fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
    let mut entries = entries.collect::<std::io::Result<Vec<PathBuf>>>()?;
    entries.retain(|path| path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    entries.sort();
    if has_manifests(folder) {
        all.push(folder.to_owned());
    }
    // The subfolders of a Compose project contain its sources and data.
    if is_project(folder) {
        return Ok(());
    }
    // Links are not followed, because they could lead back to a parent.
    let inner = entries.iter().filter(|path| path.is_dir() && !path.is_symlink());
    inner.into_iter().try_for_each(|folder| add_folder(folder, all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_to_prune_while_a_subfolder_with_manifests_is_not_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let at = |name: &str| folder.path().join(name);
        for (inner, text) in [("db", "apiVersion: wharf/v1"), ("values", "scrape_interval: 5s")] {
            std::fs::create_dir(at(inner)).expect("a folder");
            std::fs::write(at(inner).join("a.yaml"), text).expect("a file");
        }
        let refused = refuse_unread(&[at("")]).expect_err("db is not read").render();
        assert!(refused.contains("--recursive"), "{refused}");
        assert!(refuse_unread(&[at(""), at("db")]).is_ok());
    }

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
