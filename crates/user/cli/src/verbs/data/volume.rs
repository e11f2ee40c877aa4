//! `wharf volume`: lists, moves, backs up, restores, imports, adopts and deletes volumes.

mod archive;
mod copies;
pub(crate) mod files;
pub(crate) mod import;
mod moves;
mod preparation;
mod project;
mod show;

use client::{
    Client,
    text::one_line,
    volumes::{Listing, VolumeView, list, list_again},
};
use model::{Replication, ServiceKey, Slot, VolumeKey};

use crate::{
    args::{Consent, Global, Volume, target::Target},
    connect::connect,
    exit::{Code, Failure},
    output::{transfer, warn_of},
    verbs::confirm::{confirm, confirm_deletion, confirm_final_deletion, is_asked},
};
pub(crate) use copies::{Data, remove_deleted, remove_volumes};
use show::{show_details, show_list};

pub async fn run(global: &Global, verb: Volume) -> Result<Code, Failure> {
    let client = &mut connect(global).await?;
    match verb {
        Volume::Ls { all_namespaces, list: options } => {
            let namespace = (!all_namespaces).then_some(&global.namespace);
            show_list(&list(client, namespace).await?, &options)?;
        }
        Volume::Describe { name, format } => {
            let (key, listing) = find_any(client, global, &name).await?;
            show_details(&key, &listing, &format.output)?;
        }
        Volume::Move { name, node, project, ending } => {
            let found = find(client, global, &name).await?;
            let key = &found.volume.key;
            // That request would convert it.
            if found.volume.is_host_folder() && node.as_ref() == Some(&found.node) {
                return Err(Failure::new(format!("{key} is a folder of that node already")));
            }
            return moves::start_with_project(client, key, node, project.into(), ending.waits()).await;
        }
        Volume::Backup { name, file, live: _, after } => {
            archive::check_output(&file)?;
            let found = find(client, global, &name).await?;
            if let Some(command) = &after {
                preparation::run(client, &found, command).await?;
            }
            archive::back_up(client, &found.volume.key, &file).await?;
        }
        Volume::Restore { name, file, node, consent } => {
            let key = restored_key(client, global, &name).await?;
            if warn_of_project(client, &key).await? && is_asked(consent) {
                confirm()?;
            }
            archive::restore(client, &key, &file, node).await?;
        }
        Volume::Import { name, folder, node, replace } => {
            let key = restored_key(client, global, &name).await?;
            let present = if replace { import::Present::Replace } else { import::Present::Refuse };
            import::run(client, &key, &folder, node, present).await?;
        }
        Volume::Files { name, path, copy, list: options } => {
            let key = find(client, global, &name).await?.volume.key;
            let source = copy.map_or(files::Source::Present, files::Source::Copy);
            files::list(client, files::Files(&key, source), &path, &options).await?;
        }
        Volume::Cp { name, path, folder, copy: Some(id) } => {
            let key = find(client, global, &name).await?.volume.key;
            files::copy(client, files::Files(&key, files::Source::Copy(id)), &path, &folder).await?;
        }
        Volume::Cp { name, path, folder, copy: None } => {
            let key = find(client, global, &name).await?.volume.key;
            files::fetch(client, global, &key, &path, &folder).await?;
        }
        Volume::Convert { name } => {
            let found = find(client, global, &name).await?;
            return moves::convert(client, found).await;
        }
        Volume::Cancel { name } => {
            let key = find(client, global, &name).await?.volume.key;
            moves::cancel(client, &key).await?;
        }
        Volume::Empty { name } => {
            let key = find(client, global, &name).await?.volume.key;
            copies::empty(client, &key).await?;
        }
        Volume::Adopt { name, copy, project } => {
            let (key, _) = find_any(client, global, &name).await?;
            copies::adopt_with_project(client, &key, copy, project.into()).await?;
        }
        Volume::Rm { names, copy: Some(copy), now, consent } => {
            let [name] = names.as_slice() else {
                return Err(Failure::new("--copy belongs to one volume").help("name only that volume"));
            };
            let (key, _) = find_any(client, global, name).await?;
            confirm_final(consent, now, &format!("copy {copy} of volume {key}"))?;
            copies::remove_copy(client, &key, copy).await?;
        }
        Volume::Rm { names, copy: None, now, consent } => {
            for name in names {
                let (key, listing) = find_any(client, global, &name).await?;
                if listing.keys().contains(&key) {
                    let found = find(client, global, &name).await?;
                    confirm_deletion(consent, "volume", [&key])?;
                    remove_volumes(client, &[&found], if now { Data::Delete } else { Data::KeepForADay })
                        .await?;
                } else {
                    confirm_final(consent, now, &format!("the data of the deleted volume {key}"))?;
                    remove_deleted(client, &key.namespace, |deleted| *deleted == key).await?;
                }
            }
        }
    }
    Ok(Code::Done)
}

/// `--now` is a consent in scripts.
fn confirm_final(consent: Consent, now: bool, what: &str) -> Result<(), Failure> {
    if now && !is_asked(consent) { Ok(()) } else { confirm_final_deletion(consent, what) }
}

/// Warns if the folder of a volume contains its project, which a restore replaces. Returns whether it does.
pub(super) async fn warn_of_project(client: &mut Client, key: &VolumeKey) -> Result<bool, Failure> {
    let listing = list_again(client, Some(&key.namespace)).await?;
    let warning = listing
        .volume(key)
        .and_then(|found| deploy_planner::folders::restore_warning(&found.volume, &found.node));
    warn_of(warning.as_slice());
    Ok(warning.is_some())
}

/// Waits until restored or adopted files are in the exclusive folder of a volume, if it has one.
pub(super) async fn await_folder(client: &mut Client, key: &VolumeKey) -> Result<(), Failure> {
    let listing = list_again(client, Some(&key.namespace)).await?;
    let Some(folder) = listing.volume(key).and_then(|found| found.volume.exclusive_folder()) else {
        return Ok(());
    };
    let state = || one_line(&format!("copying the files into {folder}"));
    let filled = transfer::show(&key.to_string(), state, files::await_readable(client, key)).await;
    filled.map_err(|failure| {
        failure.help(format!(
            "the node keeps trying; `wharf volume describe {key}` names the earlier copy to adopt"
        ))
    })
}

/// Returns a volume that an earlier request has found.
async fn get(client: &mut Client, key: &VolumeKey) -> Result<VolumeView, Failure> {
    let listing = list_again(client, Some(&key.namespace)).await?;
    listing.volume(key).cloned().ok_or_else(|| Failure::new(format!("volume {key} does not exist any more")))
}

/// Returns the volume that a name means, which may consist of unknown copies only, and the volumes of its namespace. The
/// slot can be omitted if there is only one.
async fn find_any(
    client: &mut Client,
    global: &Global,
    name: &Target,
) -> Result<(VolumeKey, Listing), Failure> {
    let wanted = name.key(&global.namespace);
    let listing = list(client, Some(&wanted.namespace)).await?;
    if let Some(found) = existing(&listing, &wanted, name.slot)? {
        return Ok((found, listing));
    }
    let slot = name.slot.map(|slot| format!(".{slot}")).unwrap_or_default();
    let failure = Failure::new(format!("there is no volume {wanted}{slot}"));
    let known: Vec<String> = listing.keys().into_iter().map(ToString::to_string).collect();
    Err(match known.is_empty() {
        true => failure.help("a volume is created with the first replica of a service that mounts it"),
        false => failure.help(format!("there are {}", known.join(", "))),
    })
}

/// Like [`find_any`], for a volume that the cluster knows.
async fn find(client: &mut Client, global: &Global, name: &Target) -> Result<VolumeView, Failure> {
    let (key, listing) = find_any(client, global, name).await?;
    listing.volume(&key).cloned().ok_or_else(|| {
        let unknown = listing.spare_of(&key).next().expect("a listed volume is known or has unknown copies");
        let node = &unknown.node;
        Failure::new(format!("the cluster does not know volume {key}, but node {node} has a copy of it"))
            .help(unknown.advice())
    })
}

/// Returns the only existing volume with a name, if any.
fn existing(listing: &Listing, wanted: &ServiceKey, slot: Option<u32>) -> Result<Option<VolumeKey>, Failure> {
    let is_meant =
        |key: &&VolumeKey| key.name == wanted.name && slot.is_none_or(|slot| key.slot.get() == slot);
    let mut found: Vec<&VolumeKey> = listing.keys().into_iter().filter(is_meant).collect();
    if found.is_empty() {
        found.extend(listing.deleted.iter().map(|deleted| &deleted.volume).filter(is_meant));
        found.dedup();
    }
    match found.as_slice() {
        [] => Ok(None),
        [only] => Ok(Some((*only).clone())),
        several => {
            let names: Vec<String> = several.iter().map(ToString::to_string).collect();
            let failure =
                Failure::new(format!("{wanted} is the name of {} volumes, one for each slot", names.len()));
            Err(failure.help(format!("name one of them: {}", names.join(", "))))
        }
    }
}

/// Returns the volumes whose off-site backups a name means, at least one. Members need no slot.
pub(super) async fn backed_up_keys(
    client: &mut Client,
    global: &Global,
    name: &Target,
) -> Result<Vec<VolumeKey>, Failure> {
    let wanted = name.key(&global.namespace);
    let listing = list(client, Some(&wanted.namespace)).await?;
    let all =
        Vec::from_iter(listing.volumes.iter().map(|it| &it.volume).filter(|it| it.key.name == wanted.name));
    Ok(match all.iter().find_map(|volume| volume.membership).map(|membership| membership.replication) {
        Some(Replication::Full) => vec![VolumeKey::of_slot(&wanted, Slot::FIRST, &wanted.name)],
        Some(Replication::Partial) if name.slot.is_none() => all.iter().map(|it| it.key.clone()).collect(),
        Some(Replication::Partial | Replication::Off) | None => {
            vec![restored_key(client, global, name).await?]
        }
    })
}

/// Returns the volume to restore, which need not exist.
async fn restored_key(client: &mut Client, global: &Global, name: &Target) -> Result<VolumeKey, Failure> {
    let key = name.key(&global.namespace);
    if let Some(found) = existing(&list(client, Some(&key.namespace)).await?, &key, name.slot)? {
        return Ok(found);
    }
    let slot = Slot::new(name.slot.unwrap_or(1)).ok_or_else(|| Failure::new("slots count from 1"))?;
    Ok(VolumeKey { namespace: key.namespace, name: key.name, slot })
}
