//! Advice about data that a Compose project has on this host, and that its new volumes will lack.

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use client::{Client, text::shell_word, volumes::VolumeView};
use compose::{DataFolder, Translation};
use model::{Mount, Name, Node, Volume};

use super::{Mode, deployed::Deployed};
use crate::{local_docker, manifests::Input};

/// The folder with the volumes of Docker. Only root can read it.
const DOCKER_VOLUMES: &str = "/var/lib/docker/volumes";

/// Returns a warning for each volume whose data is in a local folder, if it is new or has recently started empty.
pub(super) fn warnings(project: &Translation, deployed: &Deployed, mode: Mode) -> Vec<String> {
    let volumes = || deployed.volumes_in(&project.namespace);
    let is_new = |volume: &Name| volumes().all(|found| found.volume.key.name != *volume);
    let mut warnings = Vec::new();
    for (volume, folder) in folders(project, Path::new(DOCKER_VOLUMES)) {
        let (name, folder) = (format!("{}/{volume}", project.namespace), shown(&folder));
        let command = import_command(project, volume, &folder);
        let is_empty =
            |found: &VolumeView| found.volume.key.name == *volume && has_started_empty(found, deployed);
        warnings.push(match mode {
            Mode::DryRun if is_new(volume) => {
                format!("volume {name} will start without the data in {folder}; copy it before the apply: `{command}`")
            }
            Mode::Apply if is_new(volume) => {
                format!("volume {name} starts without the data in {folder}; copy it with `{command} --replace`")
            }
            Mode::DryRun | Mode::Apply if volumes().any(is_empty) => format!(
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

/// Returns a warning for each stopped container of Docker that would return to a folder which a deploy takes over.
pub(super) async fn returning_writers(project: &Translation, deployed: &Deployed) -> Vec<String> {
    let is_new =
        |volume: &Name| deployed.volumes_in(&project.namespace).all(|it| it.volume.key.name != *volume);
    let all = project.services().flat_map(|service| service.spec.template.host_folders());
    let folders =
        Vec::from_iter(all.filter(|it| !it.read_only && is_new(it.volume)).map(|it| Path::new(it.path)));
    if folders.is_empty() {
        return Vec::new();
    }
    let warning = |container: local_docker::Container| {
        let (folder, name) = (folders.iter().find(|folder| container.writes_to(folder))?, container.name());
        Some(format!(
            "Docker starts its stopped container {name} again after a reboot, which then also writes to {} and \
             damages the data; remove it with `docker compose down` or `docker rm {}`",
            shown(folder),
            shell_word(name)
        ))
    };
    local_docker::returning_containers().await.into_iter().flatten().filter_map(warning).collect()
}

/// Returns a note for each local file or folder whose changes by containers stay in its volume.
pub(super) fn output_notes(project: &Translation) -> impl Iterator<Item = String> {
    let is_written = |folder: &&DataFolder| {
        let mut mounts = project.services().flat_map(|it| it.spec.template.mounts());
        mounts.any(|it| matches!(it, Mount::Volume { name, read_only: false, .. } if *name == folder.volume))
    };
    let has_choice =
        project.folders.is_none() && project.data_folders.iter().any(|folder| is_written(&folder));
    let notes = project.data_folders.iter().filter(is_written).map(|DataFolder { path, volume, .. }| {
        let (path, namespace) = (shown(path), &project.namespace);
        let command = format!("wharf volume cp {namespace}/{volume} . FOLDER");
        format!("note: what containers write to {path} stays on their node; `{command}` fetches it")
    });
    let choice =
        "note: with `x-wharf: {folders: host}`, a project on a host uses its own folders, as under Docker";
    notes.chain(has_choice.then(|| choice.to_owned()))
}

/// Returns the names of the volumes with `onWrite` by their namespaces.
pub(super) fn on_write_volumes(input: &Input) -> BTreeMap<Name, Vec<Name>> {
    let mut all: BTreeMap<Name, Vec<Name>> = BTreeMap::new();
    for service in input.manifests.services() {
        for name in service.spec.template.on_write_volumes() {
            all.entry(service.key.namespace.clone()).or_default().push(name.clone());
        }
    }
    all
}

/// Returns a warning for each copy that a replica has written to before it got one of these volumes. The deploy is over,
/// so a failed request is ignored: `wharf status` names the same copies.
pub(super) async fn split_writes(client: &mut Client, on_write: &BTreeMap<Name, Vec<Name>>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (namespace, names) in on_write {
        let listing = client::volumes::list_again(client, Some(namespace)).await.unwrap_or_default();
        for copy in
            listing.unknown.iter().filter(|copy| !copy.is_partial && names.contains(&copy.volume.name))
        {
            let (volume, node) = (&copy.volume, &copy.node);
            warnings.push(format!(
                "volume {volume} lacks what a replica has written to its own copy on node {node}; \
                 `wharf volume describe {volume}` shows where these files are"
            ));
        }
    }
    warnings
}

/// Whether a replica has created the volume, and no import has replaced its data. A replaced copy is kept only for a
/// while, so this is `false` for older volumes.
fn has_started_empty(found: &VolumeView, deployed: &Deployed) -> bool {
    let Volume { key, kept, created_at, .. } = &found.volume;
    let mut revisions = deployed.services.iter().flat_map(|service| &service.revisions);
    kept.is_empty()
        && deployed.now.since(*created_at) < Volume::KEPT_FOR
        && revisions.any(|it| it.created_at <= *created_at && it.template.volumes().contains(&key.name))
}

/// Returns the volumes that a deploy creates without the data that a local folder has for them.
pub fn importable<'a>(project: &'a Translation, deployed: &Deployed) -> Vec<(&'a Name, PathBuf)> {
    let mut all = folders(project, Path::new(DOCKER_VOLUMES));
    all.retain(|(volume, _)| {
        deployed.volumes_in(&project.namespace).all(|found| found.volume.key.name != **volume)
    });
    all
}

/// Returns the labels that the users of a volume require of their node.
pub fn required_labels<'a>(project: &'a Translation, volume: &Name) -> BTreeMap<&'a str, &'a String> {
    let users = project.services().filter(|service| service.spec.template.mounts_volume(volume));
    users
        .flat_map(|service| &service.spec.placement.nodes)
        .map(|(label, value)| (label.as_str(), value))
        .collect()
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
    let required = required_labels(project, volume);
    let node = match required.get(Node::NAME_LABEL) {
        Some(name) => format!(" --node {}", shell_word(name)),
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
            private_files: Default::default(),
            files: Vec::new(),
            context: None,
            wrong_context: None,
            closed_hosts: Vec::new(),
            obstacles: Vec::new(),
            namespace: name("shop"),
            objects: Vec::new(),
            warnings: Vec::new(),
            builds: Vec::new(),
            folders: None,
            own_folders: Default::default(),
            home: None,
            data_folders: Vec::new(),
            named_volumes: ["db", "cache", "new"].map(named).to_vec(),
            name: "shop".to_owned(),
            names: compose::ContainerNames::new(None, &name("shop")),
            directory: "/shop".into(),
            sources: Default::default(),
            defined_files: Default::default(),
            file_images: Default::default(),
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
