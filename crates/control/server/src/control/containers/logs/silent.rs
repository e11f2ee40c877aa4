//! Tells the reader of logs which nodes do not answer, so that missing lines do not look like quiet replicas.

use std::{collections::BTreeSet, time::Duration};

use manager::View;
use model::NodeId;
use proto::v1;
use supervision::contain;

use super::{reader::Reader, selection::Selection};
use crate::agents::relay::Relays;

/// The interval of the checks. The first one waits too, so that agents have found a new leader by then.
const INTERVAL: Duration = Duration::from_secs(1);

/// Sends the silent nodes once, or with `follow` after each change, if the request asks for them.
pub(super) fn report(reader: &Reader, selection: &Selection, view: &View) {
    let Reader { relays, views, request, to_user, .. } = reader.clone();
    if !request.report_silent {
        return;
    }
    if !request.follow {
        return send(reader, silent(&request, selection, view, &relays));
    }
    // A weak sender lets the stream end with its last line.
    let (selection, to_user, mut reported) = (selection.clone(), to_user.downgrade(), Vec::new());
    tokio::spawn(contain(async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(to_user) = to_user.upgrade().filter(|to_user| !to_user.is_closed()) else { return };
            let view = views.borrow().clone();
            let names = silent(&request, &selection, &view, &relays);
            if names != reported && to_user.send(Ok(message(names.clone()))).await.is_ok() {
                reported = names;
            }
        }
    }));
}

/// Names nodes before the first line, if the request asks for that.
pub(super) fn send(reader: &Reader, names: Vec<String>) {
    if reader.request.report_silent && !names.is_empty() {
        // The queue has no lines yet.
        let _ = reader.to_user.try_send(Ok(message(names)));
    }
}

fn message(names: Vec<String>) -> v1::LogLine {
    v1::LogLine { silent: Some(v1::SilentNodes { names }), ..Default::default() }
}

/// Returns the sorted names of the nodes that do not answer and may have selected lines. Any node may keep the logs of
/// removed replicas.
fn silent(request: &v1::LogsRequest, selection: &Selection, view: &View, relays: &Relays) -> Vec<String> {
    let chosen = selection.chosen(view);
    let nodes: BTreeSet<NodeId> = match selection.revision.is_some() || request.with_removed {
        true => view.state.nodes().map(|node| node.info.id).collect(),
        false => chosen.iter().flat_map(|chosen| chosen.existing(view)).filter_map(|one| one.node).collect(),
    };
    let silent = nodes.into_iter().filter(|node| !relays.is_responsive(*node));
    let mut names: Vec<String> =
        silent.filter_map(|node| Some(view.state.node(node)?.info.name.to_string())).collect();
    names.sort();
    names
}
