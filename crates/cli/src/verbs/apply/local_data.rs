//! Advice about data that a Compose project has on this host, and that its new volumes will lack.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use client::{
    Client,
    status::ClusterStatus,
    text::shell_word,
    volumes::{self, VolumeView},
};
use compose::Translation;
use model::{Declaration, Name, Node, Volume};

use super::Mode;

/// The folder with the volumes of Docker. Only root can read it.
const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";

/// Returns a warning for each volume whose data is in a local folder, if it is new or has recently started empty.
pub(super) async fn warnings(
    client: &mut Client,
    project: &Translation,
    status: &ClusterStatus,
    mode: Mode,
) -> Vec<String> {
    if project.data_folders.is_empty() && project.named_volumes.is_empty() {
        return Vec::new();
    }
    // If the volumes cannot be listed, superfluous advice is better than none.
    let listing = volumes::list(client, Some(&project.namespace)).await.unwrap_or_default();
    let is_new = |volume: &Name| listing.keys().iter().all(|key| key.name != *volume);
    let mut warnings = Vec::new();
    for (volume, folder) in folders(project, Path::new(DOCKER_VOLUMES)) {
        let (name, folder) = (format!("{}/{volume}", project.namespace), shown(&folder));
        let command = import_command(project, volume, &folder);
        let is_empty =
            |found: &VolumeView| found.volume.key.name == *volume && has_started_empty(found, status);
        warnings.push(match mode {
            Mode::DryRun if is_new(volume) => {
                format!("volume {name} will start without the data in {folder}; copy it before the apply: `{command}`")
            }
            Mode::Apply if is_new(volume) => {
                format!("volume {name} starts without the data in {folder}; copy it with `{command} --replace`")
            }
            Mode::DryRun | Mode::Apply if listing.volumes.iter().any(is_empty) => format!(
                "volume {name} has started without the data in {folder}; `{command} --replace` copies it, in place \
                 of what was written since"
            ),
            Mode::DryRun | Mode::Apply => continue,
        });
    }
    let is_hidden =
        std::fs::read_dir(DOCKER_VOLUMES).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied);
    if is_hidden && project.named_volumes.iter().any(|named| is_new(&named.volume)) {
        warnings.push(format!(
            "new volumes start empty, and only root can see whether Docker has data for them in {DOCKER_VOLUMES}; \
             `wharf volume import` copies it"
        ));
    }
    warnings
}

/// Whether a replica has created the volume, and no import has replaced its data. A replaced copy is kept only for a
/// while, so this is `false` for older volumes.
fn has_started_empty(found: &VolumeView, status: &ClusterStatus) -> bool {
    let Volume { key, kept, created_at, .. } = &found.volume;
    let mut revisions = status.services.iter().flat_map(|service| &service.revisions);
    kept.is_empty()
        && status.now.since(*created_at) < Volume::KEPT_FOR
        && revisions.any(|it| it.created_at <= *created_at && it.template.volumes().contains(&key.name))
}

/// Returns the volumes of a project for which a folder has content.
fn folders<'a>(project: &'a Translation, docker_volumes: &Path) -> Vec<(&'a Name, PathBuf)> {
    let own = project.data_folders.iter().filter(|folder| folder.has_content);
    let own = own.map(|folder| (&folder.volume, folder.path.clone()));
    let named = project.named_volumes.iter().filter_map(|named| {
        Some((&named.volume, docker_volumes.join(named.docker_name.as_ref()?).join("_data")))
    });
    let has_content = |folder: &Path| folder.read_dir().is_ok_and(|mut entries| entries.next().is_some());
    own.chain(named.filter(|(_, folder)| has_content(folder))).collect()
}

/// Returns the command that copies a folder into a volume, on a node where its services may run.
pub fn import_command(project: &Translation, volume: &Name, folder: &str) -> String {
    let services = project.objects.iter().filter_map(Declaration::as_service);
    let users = services.filter(|service| service.spec.template.volumes().contains(volume));
    let required: Vec<_> = users.flat_map(|service| &service.spec.placement.nodes).collect();
    let node = match required.iter().find(|(label, _)| *label == Node::NAME_LABEL) {
        Some((_, name)) => format!(" --node {}", shell_word(name)),
        None if required.is_empty() => String::new(),
        None => " --node NODE_OF_ITS_PLACEMENT".to_owned(),
    };
    format!("wharf volume import {}/{volume} {folder}{node}", project.namespace)
}

/// Returns the path of a folder as an argument for the shell.
pub fn shown(folder: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let folder = folder.strip_prefix(here).map_or(folder.to_owned(), |inner| Path::new(".").join(inner));
    shell_word(&folder.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use compose::NamedVolume;

    use super::*;

    #[test]
    fn names_the_volumes_of_docker_that_have_content() {
        let docker = tempfile::tempdir().expect("a folder");
        for folder in ["shop_db/_data/base", "shop_cache/_data"] {
            std::fs::create_dir_all(docker.path().join(folder)).expect("a folder");
        }
        let name = |name: &str| Name::new(name).expect("a name");
        let named = |key| NamedVolume {
            volume: name(key),
            docker_name: Some(format!("shop_{key}")),
            is_external: false,
        };
        let project = Translation {
            obstacles: Vec::new(),
            namespace: name("shop"),
            objects: Vec::new(),
            warnings: Vec::new(),
            builds: Vec::new(),
            data_folders: Vec::new(),
            named_volumes: ["db", "cache", "new"].map(named).to_vec(),
            guesses: Default::default(),
            relatives: Default::default(),
            inactive: Vec::new(),
            owns_namespace: true,
        };
        assert_eq!(folders(&project, docker.path()), [(&name("db"), docker.path().join("shop_db/_data"))]);
    }

    #[test]
    fn quotes_folders_for_the_shell() {
        assert_eq!(shown(Path::new("/srv/Bob's data")), r"'/srv/Bob'\''s data'");
    }
}
