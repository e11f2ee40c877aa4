//! `wharf volume`: lists, moves, backs up, restores and deletes volumes.

mod archive;
mod preparation;
mod show;

use std::time::{Duration, Instant};

use model::{Name, ServiceKey, Slot, TransferPhase, VolumeKey};
use proto::v1;
use tokio::time::sleep;

use crate::{
    args::{Global, Volume},
    connect::{Client, connect},
    exit::{Code, Failure},
    output::{display::size, say, transfer},
    target::Target,
    watch::{RECONNECT_TIMEOUT, is_transient},
};
use show::{Shown, show_details, show_list};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub async fn run(global: &Global, verb: Volume) -> Result<Code, Failure> {
    let client = &mut connect(global).await?;
    match verb {
        Volume::Ls { all_namespaces, list: options } => {
            let namespace = (!all_namespaces).then_some(&global.namespace);
            show_list(list(client, namespace).await?, &options)?;
        }
        Volume::Describe { name, format } => {
            let key = find(client, global, &name).await?;
            show_details(&get(client, &key).await?, &format.output)?;
        }
        Volume::Move { name, node, wait } => {
            let key = find(client, global, &name).await?;
            let request = v1::MoveVolumeRequest { volume: Some((&key).into()), to: node };
            let node = client.move_volume(request).await?.into_inner().node_name;
            if wait {
                return wait_for_move(client, &key, &node).await;
            }
            say(format_args!("volume {key} moves to node {node}; `wharf volume ls` shows the progress"));
        }
        Volume::Backup { name, file, live: _, after } => {
            archive::check_output(&file)?;
            let key = find(client, global, &name).await?;
            if let Some(command) = &after {
                let service = get(client, &key).await?.service;
                preparation::run(client, &key, service, command).await?;
            }
            archive::back_up(client, &key, &file).await?;
        }
        Volume::Restore { name, file, node } => {
            let key = restored_key(client, global, &name).await?;
            archive::restore(client, &key, &file, node).await?;
        }
        Volume::Rm { names } => {
            for name in names {
                let key = find(client, global, &name).await?;
                client.remove_volume(v1::RemoveVolumeRequest { volume: Some((&key).into()) }).await?;
                say(format_args!("volume {key} deleted"));
            }
        }
    }
    Ok(Code::Done)
}

async fn list(client: &mut Client, namespace: Option<&Name>) -> Result<Vec<Shown>, Failure> {
    let request = v1::ListVolumesRequest { namespace: namespace.map(Name::to_string) };
    let answer = client.list_volumes(request).await?.into_inner();
    answer.volumes.into_iter().map(Shown::read).collect()
}

/// Returns a volume that an earlier request has found. Waits for a server that restarts.
async fn get(client: &mut Client, key: &VolumeKey) -> Result<Shown, Failure> {
    let request = v1::ListVolumesRequest { namespace: Some(key.namespace.to_string()) };
    let began = Instant::now();
    let answer = loop {
        match client.list_volumes(request.clone()).await {
            Err(status) if is_transient(&status) && began.elapsed() < RECONNECT_TIMEOUT => {
                sleep(POLL_INTERVAL).await
            }
            answer => break answer?.into_inner(),
        }
    };
    let all: Vec<Shown> = answer.volumes.into_iter().map(Shown::read).collect::<Result<_, _>>()?;
    let found = all.into_iter().find(|shown| shown.volume.key == *key);
    found.ok_or_else(|| Failure::new(format!("volume {key} does not exist any more")))
}

/// Returns the volume that a name means. The slot can be omitted if there is only one.
async fn find(client: &mut Client, global: &Global, name: &Target) -> Result<VolumeKey, Failure> {
    let wanted = name.key(&global.namespace);
    let all = list(client, Some(&wanted.namespace)).await?;
    match existing(&all, &wanted, name.slot)? {
        Some(found) => Ok(found),
        None => {
            let failure = Failure::new(format!("there is no volume {wanted}"));
            let known: Vec<String> = all.iter().map(|shown| shown.volume.key.to_string()).collect();
            Err(match known.is_empty() {
                true => {
                    failure.help("a volume is created with the first replica of a service that mounts it")
                }
                false => failure.help(format!("there are {}", known.join(", "))),
            })
        }
    }
}

/// Returns the only existing volume with a name, if any.
fn existing(all: &[Shown], wanted: &ServiceKey, slot: Option<u32>) -> Result<Option<VolumeKey>, Failure> {
    let is_meant =
        |key: &&VolumeKey| key.name == wanted.name && slot.is_none_or(|slot| key.slot.get() == slot);
    let found: Vec<&VolumeKey> = all.iter().map(|shown| &shown.volume.key).filter(is_meant).collect();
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

/// Returns the volume to restore, which need not exist.
async fn restored_key(client: &mut Client, global: &Global, name: &Target) -> Result<VolumeKey, Failure> {
    let key = name.key(&global.namespace);
    if let Some(found) = existing(&list(client, Some(&key.namespace)).await?, &key, name.slot)? {
        return Ok(found);
    }
    let slot = Slot::new(name.slot.unwrap_or(1)).ok_or_else(|| Failure::new("slots count from 1"))?;
    Ok(VolumeKey { namespace: key.namespace, name: key.name, slot })
}

async fn wait_for_move(client: &mut Client, key: &VolumeKey, node: &str) -> Result<Code, Failure> {
    let state = std::cell::RefCell::new("copying".to_owned());
    let moving = async {
        loop {
            let shown = get(client, key).await?;
            if shown.node == node {
                return Ok(Code::Done);
            }
            match &shown.transfer {
                Some(transfer) => {
                    if let TransferPhase::Failed { reason, .. } = &transfer.phase {
                        return Err(Failure::new(format!("volume {key} was not moved: {reason}"))
                            .help("the service continues with the present copy"));
                    }
                    *state.borrow_mut() = describe(&shown);
                }
                None => return Err(Failure::new(format!("volume {key} is on node {} now", shown.node))),
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let code = transfer::show(&key.to_string(), || state.borrow().clone(), moving).await?;
    say(format_args!("volume {key} is on node {node}"));
    Ok(code)
}

/// Describes the progress of a transfer.
fn describe(shown: &Shown) -> String {
    let Some(progress) = &shown.progress else { return "starting".to_owned() };
    if let Some(problem) = &progress.problem {
        return format!("waiting: {problem}");
    }
    match shown.transfer.as_ref().is_some_and(model::Transfer::is_switching) {
        true => "copying the last changes; the replica is stopped".to_owned(),
        false => format!("copied {} of {}", size(progress.copied_bytes), size(progress.total_bytes)),
    }
}
