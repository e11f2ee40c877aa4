//! Tells the code in the writable mounts of a Compose project from its data, by asking Git.

use std::{collections::BTreeSet, os::unix::fs::MetadataExt as _, path::Path};

use compose::{LocalFiles, LocalSource, Translation};
use model::{Checkout, Mount, Name, value_set::is_key, volume_names};

use super::{
    deployed::Deployed,
    origin::{git, is_content},
};
use crate::manifests::Input;

/// Adds its checkout to each mount of a folder whose files are copied into a volume.
pub(super) fn describe(input: &mut Input) {
    for (project, service) in input.translated_mut() {
        for container in service.spec.template.containers_mut() {
            let supplied = container.mounts.iter().filter(|mount| container.is_copied_into_volume(mount));
            let supplied: Vec<String> = supplied.map(|mount| mount.target().to_owned()).collect();
            for mount in &mut container.mounts {
                if let Mount::Volume { target, checkout, .. } = mount
                    && supplied.contains(target)
                    && let Some(source) = project.sources.get(&(service.key.name.clone(), target.clone()))
                {
                    *checkout = checkout_of(&project.directory, source);
                }
            }
        }
    }
}

/// Returns `None` for a single file, and for an empty folder without Git, which says nothing about deleted files.
fn checkout_of(project: &Path, LocalSource { path, is_blank, .. }: &LocalSource) -> Option<Checkout> {
    let listed = list(path, &["--others", "--directory", "--no-empty-directory"]);
    if path.is_file() || listed.is_none() && *is_blank {
        return None;
    }
    let paths = listed.map(|paths| {
        let content = paths.into_iter().filter(|path| is_content(path));
        content.map(|path| path.trim_end_matches('/').to_owned()).collect::<Vec<_>>()
    });
    let fits =
        |paths: &Vec<String>| paths.len() <= Checkout::MAX_UNTRACKED && paths.iter().all(|path| is_key(path));
    Some(Checkout { id: id_of(project), untracked: paths.filter(fits).unwrap_or_else(|| folders(path)) })
}

/// Returns `.` and the first folders below it, so that the next checkout notices if it lacks one.
fn folders(top: &Path) -> Vec<String> {
    let (mut all, mut next) = (vec![".".to_owned()], 0);
    while let Some(folder) = all.get(next).filter(|_| all.len() < Checkout::MAX_UNTRACKED) {
        let entries = top.join(folder).read_dir().into_iter().flatten().flatten();
        let inner = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let inner = inner.filter_map(|entry| Some(entry.path().strip_prefix(top).ok()?.to_str()?.to_owned()));
        all.extend(inner.filter(|path| is_key(path) && is_content(&format!("{path}/"))));
        next += 1;
    }
    all.truncate(Checkout::MAX_UNTRACKED);
    all
}

/// Identifies a folder. A new one at the same path has another id.
fn id_of(folder: &Path) -> Option<Name> {
    let found = folder.metadata().ok()?;
    let text = format!("{} {} {:?}", folder.display(), found.ino(), found.created().ok());
    volume_names::label(&format!("{:08x}", volume_names::hash(&text)))
}

/// Returns what `git ls-files` finds at a path, relative to it. `None` outside of a repository.
pub fn list(path: &Path, options: &[&str]) -> Option<Vec<String>> {
    let folder = path.ancestors().find(|folder| folder.is_dir())?;
    let rest = Path::new(".").join(path.strip_prefix(folder).ok()?);
    let output = git(
        folder,
        &[&["--literal-pathspecs", "ls-files", "-z"], options, &["--", rest.to_str()?]].concat(),
    )?;
    Some(output.split_terminator('\0').map(str::to_owned).collect())
}

/// Creates the volumes of empty files and ignored paths with their first replica, because those are meant for data. A
/// mount that is deployed keeps its kind, so that an unchanged service neither restarts nor becomes less available.
pub(super) fn create_data_volumes(input: &mut Input, deployed: &Deployed) {
    let mut data = BTreeSet::new();
    for (project, service) in input.translated_mut() {
        let running = deployed.service(&service.key).map(|before| &before.spec.template);
        for mount in service.spec.template.mounts() {
            let Some(name) = mount.on_write_volume() else { continue };
            let is_data = match running.filter(|old| old.mounts().any(|old| old.target() == mount.target())) {
                Some(old) => {
                    old.volumes().contains(name) && old.on_write_volumes().all(|other| other != name)
                }
                None => is_for_data(project, &service.key.name, mount),
            };
            if is_data {
                data.insert((project.namespace.clone(), name.clone()));
            }
        }
    }
    for (project, service) in input.translated_mut() {
        service.spec.create_immediately(|name| data.contains(&(project.namespace.clone(), name.clone())));
    }
}

fn is_for_data(project: &Translation, service: &Name, mount: &Mount) -> bool {
    let source = project.sources.get(&(service.clone(), mount.target().to_owned()));
    let (Mount::Volume { read_only: false, .. }, Some(LocalSource { path, .. })) = (mount, source) else {
        return false;
    };
    let unignored = list(path, &["--cached", "--others", "--exclude-standard"]);
    path.metadata().is_ok_and(|found| found.is_file() && found.len() == 0)
        || unignored.is_some_and(|paths| paths.iter().all(|path| LocalFiles::is_placeholder(path)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn names_the_untracked_paths_of_a_folder_and_all_of_it_without_git() {
        let top = tempfile::tempdir().expect("a folder");
        let create = |path: &str| {
            let path = top.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
            fs::write(path, "text").expect("a file");
        };
        let untracked = |path: &str| {
            let path = top.path().join(path);
            let source = LocalSource { is_blank: !path.exists(), path, is_chosen: false };
            checkout_of(top.path(), &source).map(|checkout| checkout.untracked.join(" "))
        };
        create("site/de/blog/index.html");
        assert_eq!([untracked("site"), untracked("deleted")], [Some(". de de/blog".to_owned()), None]);

        git(top.path(), &["init"]).and(git(top.path(), &["add", "."])).expect("a repository");
        ["site/key", "site/uploads/a", "site/__pycache__/a.pyc", "data/rows"].into_iter().for_each(create);
        for (path, expected) in
            [("site", Some("key uploads")), ("data", Some(".")), ("deleted", Some("")), ("site/key", None)]
        {
            assert_eq!(untracked(path).as_deref(), expected, "{path}");
        }
    }
}
