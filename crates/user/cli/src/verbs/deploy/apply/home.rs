//! Gives projects with `folders: host` the folders of their home ([`deploy_planner::home`]), and names this host for the
//! new absolute folders of all others.

use std::path::Path;

use client::{Client, levels::require_level, text::one_line, volumes::VolumeView};
use compose::{OwnFolder, Translation};
use deploy_planner::home::{self, Choice, Facts, Home};
use model::{Declaration, FeatureLevel, Name, volume_names::of_host_path};

use super::{Deployed, local_data::shown, origin::Origin};
use crate::{
    exit::Failure,
    manifests::Input,
    output::{eprint, warn_of},
    this_node::this_node,
};

/// Adapts all projects of the input, and returns warnings.
pub(super) async fn settle(
    client: &mut Client,
    input: &mut Input,
    deployed: &Deployed,
) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    for project in &mut input.projects {
        let (folder, node) = match project.own_folders.is_empty() {
            true => {
                let has_folders =
                    project.services().any(|it| it.spec.template.host_folders().next().is_some());
                let here = if has_folders { this_node(client).await? } else { None };
                (deployed_home(project, deployed).map(|home| home.folder), here)
            }
            false => {
                let choice = choose(client, project, deployed, input.may_take_over).await?;
                let option = if matches!(choice, Choice::Here(_)) { "" } else { " --take-over" };
                let home = accept(choice, project, deployed)?;
                refuse_earlier_volumes(project, deployed, &home)?;
                warnings.extend(stale_folders(project, deployed, &home, option));
                (Some(home.folder), Some(home.node))
            }
        };
        let services = input.manifests.objects.iter_mut().filter_map(Declaration::as_service_mut);
        for service in services.filter(|service| project.declares(&service.key)) {
            service.folder_node.clone_from(&node);
            folder.iter().for_each(|folder| project.move_mounts(service, folder));
        }
        folder.iter().for_each(|folder| project.move_to(folder));
    }
    Ok(warnings)
}

pub async fn choose(
    client: &mut Client,
    project: &Translation,
    deployed: &Deployed,
    takes_over: bool,
) -> Result<Choice, Failure> {
    require_level(client, FeatureLevel::EXCLUSIVE_FOLDERS, "`folders: host`").await?;
    let folder = project.directory.canonicalize().unwrap_or_else(|_| project.directory.clone());
    let deployed = deployed_home(project, deployed);
    Ok(home::choose(Facts {
        here: this_node(client).await?.map(|node| Home { node, folder }),
        is_missing_here: deployed.as_ref().is_some_and(|home| is_abandoned(&home.folder)),
        deployed,
        takes_over,
    }))
}

/// Whether a project has left a folder. A restart creates the mounted folders again, but no file beside them.
fn is_abandoned(folder: &Path) -> bool {
    match folder.read_dir() {
        Ok(entries) => entries.flatten().all(|entry| entry.path().is_dir()),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    }
}

/// Returns the home that the services or, after `down`, their volumes record. It ends with the last of these volumes.
fn deployed_home(project: &Translation, deployed: &Deployed) -> Option<Home> {
    let own_home = |origin: Origin| {
        origin.home.filter(|_| origin.project == project.name || project.knows(&origin.service))
    };
    let of_volume = |found: &VolumeView| {
        let mut users = project.services().filter_map(|service| deployed.service(&service.key));
        let user = users.find(|user| {
            user.spec.template.host_folders().any(|it| it.exclusive && *it.volume == found.volume.key.name)
        });
        let origin = match user {
            Some(user) => Origin::of(user)?,
            None => {
                serde_json::from_str(found.volume.exclusive_path.as_ref().and(found.volume.origin.as_ref())?)
                    .ok()?
            }
        };
        let home = Home { folder: own_home(origin)?, node: Name::new(&found.node).ok()? };
        Some(((user.is_some(), found.volume.is_host_folder(), found.volume.created_at), home))
    };
    deployed
        .volumes_in(&project.namespace)
        .filter_map(of_volume)
        .max_by_key(|(rank, _)| *rank)
        .map(|(_, home)| home)
}

/// Returns the chosen home, with notes about it.
fn accept(choice: Choice, project: &Translation, deployed: &Deployed) -> Result<Home, Failure> {
    let note = |text: String| eprint(&format!("note: {}\n", one_line(&text)));
    match choice {
        Choice::Here(home) => Ok(home),
        Choice::New(home) => {
            let is_elsewhere = |found: &&VolumeView| found.volume.is_host_folder() && found.node != home.node.as_str();
            if let Some(VolumeView { volume, node, .. }) = volumes_at(project, deployed, &home).map(|it| it.1).find(is_elsewhere) {
                let message = format!("{} is a folder of node {node}, not of this host; nothing was changed", volume.key);
                return Err(Failure::new(message).help(format!(
                    "deploy on {node}; or run `wharf down`, copy its files to this host, and run `wharf volume rm {}`",
                    volume.key
                )));
            }
            note(format!("to deploy this project, the role ci needs `grants: {{hostPaths: [{}]}}`", grants(project, &home)));
            for own in project.own_folders.iter().filter(|own| own.path.is_file()) {
                warn_of(&[format!("backups do not cover the single file {}; mount its folder for that", shown(&own.path))]);
            }
            Ok(home)
        }
        Choice::Elsewhere(home) => {
            note_other_folder(project, deployed, &home);
            Ok(home)
        }
        Choice::Gone(home) => {
            let message = format!("the project is no longer in {}; nothing was changed", home.folder.display());
            Err(Failure::new(one_line(&message))
                .help("if you have moved it here with its data, run `wharf down` and `wharf up --take-over`"))
        }
        Choice::NoHost => Err(Failure::new(format!(
            "namespace {} has no folder on a host yet, which `folders: host` needs; nothing was changed",
            project.namespace
        ))
        .because("this machine is no node of the cluster")
        .help("run the first `wharf up` in the project's folder on a host; or write `folders: cluster` to send the files")),
    }
}

/// Says that the local files are not the mounted ones, for commands that deploy nothing.
pub async fn note_if_elsewhere(client: &mut Client, projects: &[Translation]) -> Result<(), Failure> {
    for project in projects.iter().filter(|project| !project.own_folders.is_empty()) {
        let deployed = Deployed::read(client, projects).await?;
        if let Choice::Elsewhere(home) = choose(client, project, &deployed, false).await? {
            note_other_folder(project, &deployed, &home);
        }
    }
    Ok(())
}

fn note_other_folder(project: &Translation, deployed: &Deployed, home: &Home) {
    // The node of a converted volume need not have the folder.
    if volumes_at(project, deployed, home).map(|(_, found)| found.volume.is_host_folder()).max()
        == Some(false)
    {
        return;
    }
    let (folder, node) = (one_line(&home.folder.to_string_lossy()), &home.node);
    eprint(&format!(
        "note: the services mount the files in {folder} on node {node}, not those of this folder\n"
    ));
}

/// Returns a warning if a restore into the folder of a volume replaces the project itself.
pub fn restore_warning(found: &VolumeView) -> Option<String> {
    let folder = found.volume.exclusive_folder()?;
    let origin: Origin = serde_json::from_str(found.volume.origin.as_ref()?).ok()?;
    origin.home?.starts_with(folder).then(|| {
        format!(
            "a restore on node {} replaces all of {folder}: the whole project, with its Compose file, .env and .git. \
             The present files stay for a day, for `wharf volume adopt`",
            found.node
        )
    })
}

/// Lists the grants for the exclusive folders of the active services.
fn grants(project: &Translation, home: &Home) -> String {
    let grant = |own: &OwnFolder| {
        let mounts = project.services().flat_map(|service| service.spec.template.host_folders());
        let is_read_only = mounts.filter(|it| own.path == Path::new(it.path)).map(|it| it.read_only).min()?;
        let path = serde_json::Value::from(project.path_at(&home.folder, &own.path));
        Some(format!("{{path: {path}{}}}", if is_read_only { ", readOnly: true" } else { "" }))
    };
    Vec::from_iter(project.own_folders.iter().filter_map(grant)).join(", ")
}

/// Iterates over the paths at a home for which a volume exists.
pub fn volumes_at<'a>(
    project: &'a Translation,
    deployed: &'a Deployed,
    home: &Home,
) -> impl Iterator<Item = (String, &'a VolumeView)> {
    project.own_folders.iter().filter_map(|own| {
        let path = project.path_at(&home.folder, &own.path);
        let name = of_host_path(&path);
        Some((path, deployed.volumes_in(&project.namespace).find(|found| found.volume.key.name == name)?))
    })
}

/// `option` is the one that the advised command needs besides `--move-data`.
fn stale_folders<'a>(
    project: &'a Translation,
    deployed: &'a Deployed,
    home: &Home,
    option: &'a str,
) -> impl Iterator<Item = String> {
    volumes_at(project, deployed, home).filter(|(_, found)| !found.volume.is_host_folder()).map(move |(path, found)| {
        format!(
            "{path} is stale: its services use the volume {}; `wharf up --move-data{option}` on the host puts that into the folder",
            found.volume.key
        )
    })
}

/// Iterates over the volumes that had the data of folders before the project got the setting.
pub fn earlier_volumes<'a>(
    project: &'a Translation,
    deployed: &'a Deployed,
) -> impl Iterator<Item = (&'a OwnFolder, &'a VolumeView)> {
    deployed.volumes_in(&project.namespace).filter_map(|found| {
        let name = &found.volume.key.name;
        let own =
            project.own_folders.iter().find(|own| [&own.folder_volume, &own.file_volume].contains(&name))?;
        project.services().all(|service| !service.spec.template.mounts_volume(name)).then_some((own, found))
    })
}

fn refuse_earlier_volumes(project: &Translation, deployed: &Deployed, home: &Home) -> Result<(), Failure> {
    let cause = |(own, found): (&OwnFolder, &VolumeView)| {
        one_line(&format!(
            "the data of {} is in the volume {}",
            project.path_at(&home.folder, &own.path),
            found.volume.key
        ))
    };
    let causes = Vec::from_iter(earlier_volumes(project, deployed).map(cause));
    if causes.is_empty() {
        return Ok(());
    }
    let failure =
        Failure::new("with `folders: host`, services would start without their data; nothing was changed");
    Err(causes.into_iter().fold(failure, Failure::because).help(format!(
        "on node {}, `wharf up -d --move-data` puts it into the folders, and keeps their present files beside \
         them. If a folder has the right data already, run `wharf down` and delete its volume with `wharf volume rm`",
        home.node
    )))
}
