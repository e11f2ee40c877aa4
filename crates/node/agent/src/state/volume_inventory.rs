//! The node's inventory of volumes: its directories, and its history on disk (`model::volume_inventory`).
//!
//! The file has a line `node ID`, and then a line `DIRECTORY GENERATION` for each volume. The history of another node
//! id is ignored, because it can be that of another cluster.

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use error_chain::chain;
use model::{
    CopyHistory, CopyId, CurrentCopy, HeldCopy, NodeId, VolumeGeneration, VolumeInventory, VolumeKey,
};
use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct Inventory {
    path: PathBuf,
    node: NodeId,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    history: CopyHistory,
    /// Whether the file lacks a part of the history.
    is_unsaved: bool,
    /// The copies that could not be deleted at the last attempt, with the reasons.
    removal_problems: BTreeMap<CopyId, String>,
    /// The copies whose host folders are absent or have a second writer.
    folder_problems: BTreeMap<CopyId, String>,
    /// The last list of the directories.
    listed: Option<Vec<volumes::Listed>>,
}

impl Inventory {
    /// Reads the history. Without it, the node still reports its directories.
    pub(crate) fn open(path: PathBuf, node: NodeId) -> Inventory {
        let text = fs::read_to_string(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "cannot read the history of volumes");
            }
            String::new()
        });
        let known = Known { history: parse(&text, node), ..Known::default() };
        Inventory { path, node, known: Mutex::new(known) }
    }

    /// Records the current copies that a leader names. If the disk is full, the next call tries to save them again.
    pub(crate) fn learn(&self, current: &BTreeMap<VolumeKey, CurrentCopy>) {
        let mut known = self.known.lock();
        let is_new = known.history.learn(current);
        if !is_new && !known.is_unsaved {
            return;
        }
        let saved = durable_file::replace(&self.path, to_text(&known.history, self.node));
        known.is_unsaved = saved.is_err();
        if let Some(error) = saved.err().filter(|_| is_new) {
            tracing::warn!(%error, path = %self.path.display(), "cannot save the history of volumes yet");
        }
    }

    /// Whether a leader has named a later copy of a volume, so that this one comes from an older state of the cluster.
    pub(crate) fn is_outdated(&self, volume: &VolumeKey, copy: CurrentCopy) -> bool {
        let latest = self.known.lock().history.0.get(volume).copied();
        latest.is_some_and(|latest| latest.generation > copy.generation && latest.id != copy.id)
    }

    pub(crate) fn set_removal_problems(&self, problems: BTreeMap<CopyId, String>) {
        self.known.lock().removal_problems = problems;
    }

    /// Returns whether they have changed.
    pub(crate) fn set_folder_problems(&self, problems: BTreeMap<CopyId, String>) -> bool {
        std::mem::replace(&mut self.known.lock().folder_problems, problems.clone()) != problems
    }

    /// Returns the inventory for a listing of the directories. If the listing failed, the last one counts, because an
    /// empty one would let the leader create volumes again.
    pub(crate) fn list(
        &self,
        listed: Result<Vec<volumes::Listed>, volumes::Error>,
    ) -> Result<VolumeInventory, volumes::Error> {
        let mut known = self.known.lock();
        let listed = match (listed, &known.listed) {
            (Ok(listed), _) => known.listed.insert(listed).clone(),
            (Err(error), Some(last)) => {
                tracing::warn!(error = chain(&error), "cannot list the copies of volumes");
                last.clone()
            }
            (Err(error), None) => return Err(error),
        };
        let mut copies: BTreeMap<VolumeKey, Vec<HeldCopy>> = BTreeMap::new();
        for listed in listed {
            let Some((volume, id)) = VolumeKey::of_directory(listed.name.as_str()) else { continue };
            let missing =
                listed.is_missing.then(|| "its directory is missing; is its disk mounted?".to_owned());
            let problem =
                known.removal_problems.get(&id).or(known.folder_problems.get(&id)).cloned().or(missing);
            copies.entry(volume).or_default().push(HeldCopy { id, is_partial: listed.is_partial, problem });
        }
        Ok(VolumeInventory { copies, history: known.history.clone() })
    }
}

fn to_text(history: &CopyHistory, node: NodeId) -> String {
    let lines = history
        .0
        .iter()
        .map(|(volume, copy)| format!("{} {}\n", volume.directory(copy.id), copy.generation.0));
    format!("node {node}\n{}", lines.collect::<String>())
}

/// Reads the lines that are intact.
fn parse(text: &str, node: NodeId) -> CopyHistory {
    let lines = text.strip_prefix(&format!("node {node}\n")).unwrap_or_default().lines();
    let entry = |line: &str| {
        let (directory, generation) = line.split_once(' ')?;
        let (volume, id) = VolumeKey::of_directory(directory)?;
        Some((volume, CurrentCopy { generation: VolumeGeneration(generation.parse().ok()?), id }))
    };
    CopyHistory(lines.filter_map(entry).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "node 0000000000005\nshop.db-data.1.000000000002d 1000000007\n";

    #[test]
    fn saves_the_history_once_the_disk_takes_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("late/history");
        let inventory = Inventory::open(path.clone(), NodeId(5));
        let history = parse(TEXT, NodeId(5));
        inventory.learn(&history.0);
        fs::create_dir(folder.path().join("late")).unwrap();
        inventory.learn(&BTreeMap::new());
        assert_eq!(fs::read_to_string(&path).unwrap(), TEXT);
        assert_eq!(Inventory::open(path, NodeId(5)).known.lock().history, history);
    }

    #[test]
    fn another_copy_of_an_earlier_generation_is_outdated() {
        let (folder, history) = (tempfile::tempdir().unwrap(), parse(TEXT, NodeId(5)));
        let inventory = Inventory::open(folder.path().join("history"), NodeId(5));
        inventory.learn(&history.0);
        let (volume, latest) = history.0.first_key_value().unwrap();
        for (generation, id, expected) in
            [(1, CopyId(1), true), (1, latest.id, false), (u64::MAX, CopyId(1), false)]
        {
            let copy = CurrentCopy { generation: VolumeGeneration(generation), id };
            assert_eq!(inventory.is_outdated(volume, copy), expected, "{copy:?}");
        }
    }

    #[test]
    fn ignores_damaged_lines_and_the_history_of_another_node() {
        assert_eq!(parse(&format!("{TEXT}shop.other.1 7\n\0\0"), NodeId(5)).0.len(), 1);
        assert_eq!(parse(TEXT, NodeId(6)), CopyHistory::default());
    }
}
