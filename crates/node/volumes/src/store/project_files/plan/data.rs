//! Keeps a deploy from merging two states of data: a volume takes all changes of a mount's untracked files, or none.
//!
//! It takes none after a conflict in one of them, or if the deploy is a copy of the volume that lacks some of its files.
//! The record then keeps the earlier versions, so that the next deploy with other files is judged as a whole again.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::{Case, Change, Content, List, Listing, Look, Merge, Origin, ProjectFiles, Record};

/// One deploy of a mount, with the record that it has found.
pub(super) struct Deploy<'a> {
    pub(super) files: ProjectFiles<'a>,
    pub(super) offered: &'a Listing,
    pub(super) before: Record,
}

impl Deploy<'_> {
    /// Takes the changes of data out of a merge and its record, unless all of them are possible.
    pub(super) fn keep_one_state(
        &self,
        merge: &mut Merge,
        record: &mut Record,
        list: List<'_>,
    ) -> io::Result<()> {
        let conflicts = merge.skipped.not_copied.iter().chain(&merge.refused_removals);
        let conflicts = Vec::from_iter(conflicts.filter(|path| self.is_data(path)).cloned());
        let changed =
            merge.changes.iter().filter(|(_, change)| matches!(change, Change::Copy(_) | Change::Remove));
        let changed = Vec::from_iter(changed.map(|(path, _)| path.clone()).filter(|path| self.is_data(path)));
        if conflicts.is_empty() {
            let lacking = self.lacking_files(merge, list)?;
            if lacking.is_empty() || changed.is_empty() {
                merge.skipped.not_removed.extend(lacking);
                return Ok(());
            }
        }
        merge.changes.retain(|(path, _)| !self.is_data(path));
        for paths in [&mut merge.skipped.not_copied, &mut merge.skipped.not_removed, &mut merge.skipped.newer]
        {
            paths.retain(|path| !self.is_data(path));
        }
        self.take_back(&mut record.items, &self.before.items);
        self.take_back(&mut record.origins, &self.before.origins);
        self.take_back(&mut record.fetched, &self.before.fetched);
        for (path, refused) in conflicts.iter().filter_map(|path| self.offered.get_key_value(path)) {
            record.add_earlier(path, refused.content);
        }
        for path in conflicts.into_iter().chain(changed) {
            let wanted = self.offered.get(&path).copied();
            record.withheld.insert(path, wanted);
        }
        Ok(())
    }

    fn is_data(&self, path: &Path) -> bool {
        let is_untracked = match self.offered.contains_key(path) {
            true => self.files.origin(path) != Some(Origin::Tracked),
            false => self.before.origins.get(path) != Some(&Origin::Tracked),
        };
        is_untracked && path.starts_with(self.files.path) && path.iter().all(|name| name != "__pycache__")
    }

    /// Returns the files of containers that the deploy lacks, if there is evidence that it is a copy of the volume.
    fn lacking_files(&self, merge: &Merge, list: List<'_>) -> io::Result<Vec<PathBuf>> {
        let Record { items, fetched, saved, .. } = &self.before;
        let (mut added, mut recognized, mut edits_fetched) = (Vec::new(), Vec::new(), false);
        for (path, case) in merge.cases.iter().filter(|(path, _)| self.is_data(path)) {
            match case {
                Case::Missing if self.offered[path].content != Content::Folder => added.push(path),
                Case::Fetched if !fetched.contains_key(path) => recognized.push(path),
                Case::Edited(_) => edits_fetched = true,
                Case::Missing | Case::Fetched | Case::Outdated(_) | Case::Current(_) => {}
                Case::Kept | Case::Newer | Case::Conflict => {}
            }
        }
        let is_saved_state = added.iter().chain(&recognized).any(|path| saved.contains(*path))
            || !added.is_empty() && !recognized.is_empty();
        let mut paths = if is_saved_state || edits_fetched { list()? } else { Vec::new() };
        paths.retain(|path| self.is_data(path) && !self.offered.contains_key(path));
        paths.retain(|path| fetched.contains_key(path) || is_saved_state && !items.contains_key(path));
        paths.sort();
        Ok(paths)
    }

    fn take_back<T: Clone>(&self, now: &mut BTreeMap<PathBuf, T>, before: &BTreeMap<PathBuf, T>) {
        now.retain(|path, _| !self.is_data(path));
        now.extend(before.clone().into_iter().filter(|(path, _)| self.is_data(path)));
    }
}

impl Record {
    /// Records the withheld changes that users have made in the volume by themselves.
    pub(super) fn settle_withheld(&mut self, look: Look<'_>) -> io::Result<()> {
        for (path, wanted) in std::mem::take(&mut self.withheld) {
            if look(&path)?.map(|(item, _)| item.content) == wanted.map(|item| item.content) {
                self.items.extend(wanted.map(|item| (path, item)));
            } else {
                self.withheld.insert(path, wanted);
            }
        }
        Ok(())
    }
}
