//! `wharf volume move`, `convert` and `cancel`.

use std::time::Duration;

use client::{
    Client,
    volumes::{POLL_INTERVAL, VolumeView},
    wait::moves,
};
use model::VolumeKey;
use proto::v1::{
    self,
    change_volume_request::{Cancel, Change},
};

use super::{
    copies::change,
    get,
    project::{self, Scope},
};
use crate::{
    exit::{Code, Failure},
    output::{eprint, progress::Progress, say, warn_of},
    wait::Driver,
};

/// Starts a move, and those of its project if the user has asked for that.
pub(super) async fn start_with_project(
    client: &mut Client,
    key: &VolumeKey,
    to: Option<String>,
    scope: Scope,
    wait: bool,
) -> Result<Code, Failure> {
    // The command can be repeated for the volumes that have stayed behind.
    let node = match to {
        Some(to) if scope == Scope::Project && get(client, key).await?.destination() == to => to,
        to => request(client, key, to).await?,
    };
    let mut moved = vec![key.clone()];
    match scope {
        Scope::Volume => {
            let command = format!("wharf volume move {key} {node} --project");
            project::warn_of_separation(client, key, &node, &command).await;
        }
        // Each move takes the other volumes of its replicas along.
        Scope::Project => {
            while let Some(next) = project::elsewhere(client, key, &node)
                .await?
                .iter()
                .find(|it| !moved.contains(&it.volume.key))
            {
                request(client, &next.volume.key, Some(node.clone())).await?;
                moved.push(next.volume.key.clone());
            }
        }
    }
    for key in &moved {
        let code = follow(client, key, &node, wait).await?;
        if code != Code::Done {
            return Ok(code);
        }
    }
    Ok(Code::Done)
}

/// Starts a move, and returns the name of its node.
async fn request(client: &mut Client, key: &VolumeKey, to: Option<String>) -> Result<String, Failure> {
    Ok(client
        .move_volume(v1::MoveVolumeRequest { volume: Some(key.into()), to })
        .await?
        .into_inner()
        .node_name)
}

/// Ctrl-C ends only the waiting.
async fn follow(client: &mut Client, key: &VolumeKey, node: &str, wait: bool) -> Result<Code, Failure> {
    if !wait {
        say(format_args!("volume {key} moves to node {node}; `wharf volume ls` shows the progress"));
        return Ok(Code::Done);
    }
    let continues = format!("the move continues, and `wharf volume cancel {key}` ends it");
    let waiting = async |driver: &mut Driver| {
        while let Some(step) = moves::of_volume(&get(client, key).await?, node)? {
            driver.progress.show(&key.to_string(), &step);
            driver.pause(POLL_INTERVAL).await;
        }
        driver.progress.clear();
        say(format_args!("volume {key} is on node {node}"));
        Ok(Code::Done)
    };
    Driver::new(Progress::of_transfer(), Duration::MAX).until_ctrl_c(&continues, waiting).await
}

/// Copies a host folder into an ordinary volume, by a move to its own node.
pub(super) async fn convert(client: &mut Client, found: VolumeView) -> Result<Code, Failure> {
    let key = &found.volume.key;
    if !found.volume.is_host_folder() {
        return Err(Failure::new(format!("{key} is no folder of a host, but a volume already")));
    }
    let node = request(client, key, Some(found.node.clone())).await?;
    let code = follow(client, key, &node, true).await?;
    if code == Code::Done {
        say("its services use the volume now, also after later deploys");
        warn_of(&[
            "the folder is stale from now on: it gets no writes, and scripts that archive it save old data",
        ]);
    }
    Ok(code)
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
