//! The hosts that have answered pings, one id per line. With this file, an agent that restarts while a host is lost can
//! tell it from one whose firewall drops pings. A reboot removes the file.

use std::{collections::BTreeSet, fs, path::Path};

use model::NodeId;

/// Returns no hosts if the file is missing or damaged: they answer again soon.
pub(super) fn read(path: &Path) -> BTreeSet<NodeId> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

pub(super) fn write(path: &Path, hosts: &BTreeSet<NodeId>) {
    let text: String = hosts.iter().map(|host| format!("{host}\n")).collect();
    if let Err(error) = fs::write(path, text) {
        tracing::warn!(%error, path = %path.display(), "cannot store which hosts have answered");
    }
}
