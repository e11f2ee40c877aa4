//! Says what fills the disk of a node, and how to free it.

use std::cmp::Reverse;

use manager::View;
use model::{Bytes, DiskUse, NodeId};

/// Returns `None` unless the node has measured its disk.
pub(super) fn explain(view: &View, node: NodeId) -> Option<String> {
    let measured = view.observed.symptoms(node)?.disk_use?;
    Some(text(measured, store::count_unused_images(&view.state, view.observed.node(node)?)))
}

fn text(measured: DiskUse, unused_images: usize) -> String {
    let DiskUse { counts_files, images, containers, logs, volumes, other } = measured;
    let du = if counts_files { "du -x --inodes" } else { "du -xh" };
    let find = |folder: &str| format!("`{du} -d 3 {folder} | sort -h | tail` on the host shows the largest");
    let mut parts = [
        (
            images,
            "images",
            "remove those that no service needs with `wharf image rm`, or enlarge the disk".to_owned(),
        ),
        (
            containers,
            "files in containers",
            "`wharf restart` discards them, and `resources.ephemeralStorage` limits them".to_owned(),
        ),
        (logs, "logs", find("/var/lib/wharf/agent/*logs")),
        (volumes, "volumes", find("/var/lib/wharf/agent/volumes")),
        (other, "other files of the host", find("/")),
    ];
    parts.sort_by_key(|(amount, ..)| Reverse(*amount));
    let [(largest, _, advice), ..] = &parts;
    let shown = parts.iter().filter(|(amount, ..)| *amount >= (*largest / 20).max(1));
    let shown = Vec::from_iter(shown.map(|(amount, what, _)| match counts_files {
        true => format!("{what} take {amount} inodes"),
        false => format!("{what} take {}", Bytes(*amount).roughly()),
    }));
    let prune = match unused_images {
        0 => String::new(),
        count => {
            format!("; `wharf image prune --older-than 0s` removes unused images ({count} on this node)")
        }
    };
    format!("{}{prune}; {advice}", shown.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_large_parts_and_advises_on_the_largest() {
        let full = DiskUse { images: 2 << 30, volumes: 9 << 30, logs: 1 << 20, ..DiskUse::default() };
        assert_eq!(
            text(full, 4),
            "volumes take 9Gi, images take 2Gi; `wharf image prune --older-than 0s` removes unused images (4 on \
             this node); `du -xh -d 3 /var/lib/wharf/agent/volumes | sort -h | tail` on the host shows the largest"
        );
        assert_eq!(
            text(DiskUse { counts_files: true, other: 90_000, ..DiskUse::default() }, 0),
            "other files of the host take 90000 inodes; `du -x --inodes -d 3 / | sort -h | tail` on the host \
             shows the largest"
        );
    }
}
