//! `wharf volume move`, `convert` and `cancel`.

use std::time::Duration;

use client::{
    Client,
    query::{self, StatusQuery},
    volumes::{POLL_INTERVAL, VolumeView},
    wait::moves,
};
use model::VolumeKey;
use proto::v1::{
    self,
    change_volume_request::{Cancel, Change},
};

use super::{copies::change, get, project::Scope};
use crate::{
    exit::{Code, Failure},
    output::{eprint, progress::Progress, say, warn_of},
    wait::{Driver, warn_of_kills},
};

/// Starts a move, and waits for all volumes that it takes along.
pub(super) async fn start_with_project(
    client: &mut Client,
    key: &VolumeKey,
    to: Option<String>,
    scope: Scope,
    wait: bool,
) -> Result<Code, Failure> {
    let (node, moved) = request(client, key, to, scope).await?;
    for key in &moved {
        let code = follow(client, key, &node, wait).await?;
        if code != Code::Done {
            return Ok(code);
        }
    }
    Ok(Code::Done)
}

/// Starts a move. Returns the name of its node, and the volume with the others that go there.
async fn request(
    client: &mut Client,
    key: &VolumeKey,
    to: Option<String>,
    scope: Scope,
) -> Result<(String, Vec<VolumeKey>), Failure> {
    let request =
        v1::MoveVolumeRequest { volume: Some(key.into()), to, with_project: scope == Scope::Project };
    let answer = client.move_volume(request).await?.into_inner();
    let others =
        answer.moving.into_iter().filter_map(|other| other.try_into().ok()).filter(|other| other != key);
    Ok((answer.node_name, [key.clone()].into_iter().chain(others).collect()))
}

/// Ctrl-C ends only the waiting.
async fn follow(client: &mut Client, key: &VolumeKey, node: &str, wait: bool) -> Result<Code, Failure> {
    if !wait {
        say(format_args!("volume {key} moves to node {node}; `wharf volume ls` shows the progress"));
        return Ok(Code::Done);
    }
    let continues = format!("the move continues, and `wharf volume cancel {key}` ends it");
    let began = query::status(client, StatusQuery::nodes()).await?.now;
    let waiting = async |driver: &mut Driver| {
        while let Some(step) = moves::of_volume(&get(client, key).await?, node)? {
            driver.progress.show(&key.to_string(), &step);
            driver.pause(POLL_INTERVAL).await;
        }
        driver.progress.clear();
        say(format_args!("volume {key} is on node {node}"));
        warn_of_kills(client, &key.namespace, began).await?;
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
    let (node, _) = request(client, key, Some(found.node.clone()), Scope::Volume).await?;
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
