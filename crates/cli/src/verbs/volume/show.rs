//! Output of `wharf volume ls` and `wharf volume describe`.

use model::VolumeKey;
use serde_json::{Value as Json, json};

use super::listing::{Listing, Shown, Unknown};
use crate::{
    args::{ListOptions, Output},
    exit::Failure,
    output::{
        clock::{self, Clock, utc},
        display::or_dash,
        eprint,
        format::List,
        print,
        table::Table,
        text::lines,
    },
};

/// Returns a volume as JSON. If it has only unknown copies, the fields of its present copy are null.
fn json(key: &VolumeKey, listing: &Listing) -> Json {
    let shown = listing.volume(key);
    let kept = shown.into_iter().flat_map(|shown| {
        shown.volume.kept.iter().map(|kept| {
            json!({
                "node": shown.node_name(kept.copy.node),
                "directory": key.directory(kept.copy.id),
                "until": utc(kept.until),
                "id": kept.copy.id.to_string(),
            })
        })
    });
    let unknown = listing.unknown_of(key).map(|unknown| {
        json!({
            "node": unknown.node,
            "directory": key.directory(unknown.id),
            "id": unknown.id.to_string(),
            "isComplete": !unknown.is_partial,
            "isNewer": unknown.is_newer,
        })
    });
    json!({
        "metadata": { "name": format!("{}.{}", key.name, key.slot), "namespace": key.namespace.as_str() },
        "namespace": key.namespace.as_str(),
        "name": key.name.as_str(),
        "slot": key.slot.get(),
        "node": shown.map(|shown| &shown.node),
        "directory": shown.map(|shown| key.directory(shown.volume.current.id)),
        "service": shown.map(|shown| &shown.service),
        "state": shown.map_or_else(|| "unknown".to_owned(), Shown::state),
        "createdAt": shown.map(|shown| utc(shown.volume.created_at)),
        "earlierCopies": kept.collect::<Vec<_>>(),
        "unknownCopies": unknown.collect::<Vec<_>>(),
    })
}

/// Returns the service of a volume for people, who must not take the data of a stopped service for garbage.
fn service(shown: &Shown) -> Option<String> {
    shown.service.clone().or_else(|| Some(format!("{} (scaled down)", shown.scaled_down.as_ref()?)))
}

/// Prints a row for each volume, followed by a row for each of its unknown copies.
pub(super) fn show_list(listing: &Listing, options: &ListOptions) -> Result<(), Failure> {
    let mut keys: Vec<&VolumeKey> = listing.keys().into_iter().collect();
    options.sort(&mut keys, |key| json(key, listing))?;
    let rows = |key: &&VolumeKey| {
        let known =
            |shown: &Shown| vec![key.to_string(), shown.node.clone(), or_dash(service(shown)), shown.state()];
        let unknown = |copy: &Unknown| vec![key.to_string(), copy.node.clone(), "-".to_owned(), copy.state()];
        listing
            .volume(key)
            .map(known)
            .into_iter()
            .chain(listing.unknown_of(key).map(unknown))
            .collect::<Vec<_>>()
    };
    options.print(List {
        names: keys.iter().map(ToString::to_string).collect(),
        json: keys.iter().map(|key| json(key, listing)).collect(),
        table: Table::new(&["NAME", "NODE", "SERVICE", "STATE"], keys.iter().flat_map(rows).collect()),
    })?;
    if options.output().is_data() {
        return Ok(());
    }
    if keys.is_empty() {
        eprint("no volumes; a service gets them with `mounts: [{ target: /data, volume: NAME }]`\n");
    } else if !listing.unknown.is_empty() {
        eprint("note: `wharf volume describe NAME` shows the commands that use or delete an unknown copy\n");
    }
    Ok(())
}

pub(super) fn show_details(key: &VolumeKey, listing: &Listing, output: &Output) -> Result<(), Failure> {
    let clock = Clock::at(clock::now());
    let mut rows = vec![("Volume", key.to_string())];
    if let Some(shown) = listing.volume(key) {
        rows.extend([
            ("Node", shown.node.clone()),
            ("Directory", key.directory(shown.volume.current.id)),
            ("Service", service(shown).unwrap_or_else(|| "none".to_owned())),
            ("State", shown.state()),
            ("Created", clock.time(shown.volume.created_at)),
        ]);
        rows.extend(shown.conflict.clone().map(|conflict| ("Problem", conflict)));
        for kept in &shown.volume.kept {
            let (directory, node) = (key.directory(kept.copy.id), shown.node_name(kept.copy.node));
            rows.push((
                "Earlier copy",
                format!("{directory} on {node}, removed after {}", clock.time(kept.until)),
            ));
        }
    }
    for unknown in listing.unknown_of(key) {
        let incomplete = if unknown.is_partial { ", incomplete" } else { "" };
        let directory = key.directory(unknown.id);
        rows.push((
            "Unknown copy",
            format!("{directory} on {}{incomplete}: {}", unknown.node, unknown.advice()),
        ));
    }
    let row = |(label, value)| format!("{:<14}{value}", format!("{label}:"));
    print(&output.render(&json(key, listing), || lines(rows.into_iter().map(row)))?)
}
