//! `wharf volume move`, `convert` and `cancel`.

use std::cell::RefCell;

use client::{Client, volumes::POLL_INTERVAL, volumes::VolumeView};
use model::{TransferPhase, VolumeKey};
use proto::v1::{
    self,
    change_volume_request::{Cancel, Change},
};
use tokio::time::sleep;

use super::{copies::change, get};
use crate::{
    exit::{Code, Failure},
    output::{eprint, say, transfer},
    signals::Signals,
};

/// Starts a move. Ctrl-C ends only the waiting.
pub(super) async fn start(
    client: &mut Client,
    key: &VolumeKey,
    to: Option<String>,
    wait: bool,
) -> Result<Code, Failure> {
    let request = v1::MoveVolumeRequest { volume: Some(key.into()), to };
    let node = client.move_volume(request).await?.into_inner().node_name;
    if !wait {
        say(format_args!("volume {key} moves to node {node}; `wharf volume ls` shows the progress"));
        return Ok(Code::Done);
    }
    let mut interrupt = Signals::ctrl_c()?;
    tokio::select! {
        moved = wait_for_move(client, key, &node) => moved.map(|()| Code::Done),
        _ = interrupt.next() => {
            eprint(&format!("\nstopped waiting; the move continues, and `wharf volume cancel {key}` ends it\n"));
            Ok(Code::Interrupted)
        }
    }
}

/// Copies a host folder into an ordinary volume, by a move to its own node.
pub(super) async fn convert(client: &mut Client, found: VolumeView) -> Result<Code, Failure> {
    let key = &found.volume.key;
    if !found.volume.current.id.is_host_folder() {
        return Err(Failure::new(format!("{key} is no folder of a host, but a volume already")));
    }
    let code = start(client, key, Some(found.node.clone()), true).await?;
    if code == Code::Done {
        say("its services use the volume now, also after later deploys; the folder stays as it was");
    }
    Ok(code)
}

async fn wait_for_move(client: &mut Client, key: &VolumeKey, node: &str) -> Result<(), Failure> {
    let state = RefCell::new("copying".to_owned());
    let moving = async {
        loop {
            let shown = get(client, key).await?;
            let not_moved = |reason: &str| Failure::new(format!("volume {key} was not moved: {reason}"));
            // The node can have this volume already, and still wait for others of the same replica.
            match shown.transfer.as_ref().map(|transfer| &transfer.phase) {
                Some(TransferPhase::Failed { reason, .. })
                    if shown.transfer_to == node || shown.node != node =>
                {
                    return Err(not_moved(reason).help(format!("its data is still on node {}", shown.node)));
                }
                Some(_) if shown.transfer_to == node => *state.borrow_mut() = shown.progress(),
                _ if shown.node == node => return Ok(()),
                Some(_) => return Err(not_moved(&format!("it moves to node {} now", shown.transfer_to))),
                None => return Err(not_moved(&format!("it is on node {} now", shown.node))),
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    transfer::show(&key.to_string(), || state.borrow().clone(), moving).await?;
    say(format_args!("volume {key} is on node {node}"));
    Ok(())
}

pub(super) async fn cancel(client: &mut Client, key: &VolumeKey) -> Result<(), Failure> {
    change(client, key, Change::Cancel(Cancel {})).await?;
    let shown = get(client, key).await?;
    say(format_args!("cancelled; volume {key} stays on node {}", shown.node));
    if shown.is_moved_by_drain {
        eprint(&format!(
            "note: the drain moves it again in a minute, unless you run `wharf node uncordon {}`\n",
            shown.node
        ));
    }
    Ok(())
}
