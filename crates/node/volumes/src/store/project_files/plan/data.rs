//! Keeps a deploy from merging two states of data: a volume takes all changes of a *unit* of untracked files, or none.
//!
//! A unit is a largest folder without code, or else one file with its journals. Code is what Git tracks. Without Git, the
//! names of the files decide, unless the volume is meant for data or the deploy brings back files that were saved from it.
//!
//! A unit takes no changes after a conflict in one of its files, if it is a copy of the volume's that lacks some files, or
//! if the deploy replaces a state to which containers have added files.
//! The record then keeps the earlier versions, so that the next deploy with other files is judged as a whole again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::{Case, Change, Content, List, Listing, Look, Merge, Origin, ProjectFiles, Record, is_content};

const CODE_EXTENSIONS: [&str; 20] = [
    "cjs", "cs", "css", "ex", "go", "html", "java", "js", "jsx", "lua", "mjs", "php", "pl", "py", "rb", "rs",
    "sh", "ts", "tsx", "vue",
];

/// Returns the path that names the unit of a file.
type UnitOf<'a> = &'a dyn Fn(&Path) -> PathBuf;

/// One deploy of a mount, with the record that it has found.
pub(super) struct Deploy<'a> {
    pub(super) files: ProjectFiles<'a>,
    pub(super) offered: &'a Listing,
    pub(super) before: Record,
}

impl Deploy<'_> {
    /// Takes the changes of each unit out of a merge and its record, unless all of them are possible.
    pub(super) fn keep_one_state(
        &self,
        merge: &mut Merge,
        record: &mut Record,
        list: List<'_>,
    ) -> io::Result<()> {
        let code = self.paths_with_code(merge);
        let unit_of = |path: &Path| self.unit_of(path, &code);
        let conflicts = merge.skipped.not_copied.iter().chain(&merge.refused_removals);
        let conflicts = Vec::from_iter(conflicts.filter(|path| self.is_data(path)).cloned());
        let changed =
            merge.changes.iter().filter(|(_, change)| matches!(change, Change::Copy(_) | Change::Remove));
        let changed = Vec::from_iter(changed.map(|(path, _)| path.clone()).filter(|path| self.is_data(path)));
        let lacking = self.lacking_files(merge, &unit_of, list)?;
        let units = |paths: &[PathBuf]| BTreeSet::from_iter(paths.iter().map(|path| unit_of(path)));
        let withheld = &units(&conflicts) | &(&units(&lacking) & &units(&changed));
        let withheld = &withheld | &self.replaced_units(&changed, &unit_of, list)?;
        merge.skipped.not_removed.extend(lacking);
        if withheld.is_empty() {
            return Ok(());
        }
        let is_withheld = |path: &Path| self.is_data(path) && withheld.contains(&unit_of(path));
        merge.changes.retain(|(path, _)| !is_withheld(path));
        for paths in [&mut merge.skipped.not_copied, &mut merge.skipped.not_removed, &mut merge.skipped.newer]
        {
            paths.retain(|path| !is_withheld(path));
        }
        take_back(&mut record.items, &self.before.items, is_withheld);
        take_back(&mut record.origins, &self.before.origins, is_withheld);
        take_back(&mut record.fetched, &self.before.fetched, is_withheld);
        for (path, refused) in conflicts.iter().filter_map(|path| self.offered.get_key_value(path)) {
            record.add_earlier(path, refused.content);
        }
        for path in conflicts.into_iter().chain(changed).filter(|path| is_withheld(path)) {
            let wanted = self.offered.get(&path).copied();
            record.withheld.insert(path, wanted);
        }
        Ok(())
    }

    /// Returns the files of the deploy that are code, and the folders above them.
    fn paths_with_code(&self, merge: &Merge) -> BTreeSet<&Path> {
        let is_put_back = |(path, case): &(PathBuf, Case)| {
            matches!(case, Case::Missing | Case::Fetched)
                && self.before.saved.contains(path)
                && !self.before.fetched.contains_key(path)
        };
        let names_decide = self.files.origin(self.files.path) != Some(Origin::Tracked)
            && !self.files.is_for_data
            && !merge.cases.iter().any(is_put_back);
        let is_code = |path: &&PathBuf| match names_decide {
            true => has_name_of_code(path),
            false => self.files.origin(path) == Some(Origin::Tracked),
        };
        let files = self.offered.iter().filter(is_content).map(|(path, _)| path);
        files.filter(is_code).flat_map(|path| path.ancestors()).collect()
    }

    fn unit_of(&self, path: &Path, code: &BTreeSet<&Path>) -> PathBuf {
        let folders = path.ancestors().skip(1);
        let folders = folders.take_while(|it| it.starts_with(self.files.path) && !code.contains(*it));
        let database = || path.to_str().and_then(database_files::of_journal).map(Path::new);
        folders.last().or_else(database).unwrap_or(path).to_owned()
    }

    fn is_data(&self, path: &Path) -> bool {
        let is_untracked = match self.offered.contains_key(path) {
            true => self.files.origin(path) != Some(Origin::Tracked),
            false => self.before.origins.get(path) != Some(&Origin::Tracked),
        };
        is_untracked && path.starts_with(self.files.path) && path.iter().all(|name| name != "__pycache__")
    }

    /// Returns the units with files of containers that get another state: at least two of an addition, a change and a
    /// removal. Builds have such changes too, so units with changed code are exempt.
    fn replaced_units(
        &self,
        changed: &[PathBuf],
        unit_of: UnitOf<'_>,
        list: List<'_>,
    ) -> io::Result<BTreeSet<PathBuf>> {
        let Record { items, fetched, .. } = &self.before;
        let mut kinds: BTreeMap<PathBuf, BTreeSet<[bool; 2]>> = BTreeMap::new();
        for path in changed.iter().filter(|path| !fetched.contains_key(*path)) {
            let exists = [items, self.offered]
                .map(|files| files.get_key_value(path).is_some_and(|file| is_content(&file)));
            if exists.contains(&true) {
                kinds.entry(unit_of(path)).or_default().insert(exists);
            }
        }
        // Without a removal, it may as well be one new and one edited file of a configuration.
        kinds
            .retain(|_, found| found.len() > 1 && (self.files.is_for_data || found.contains(&[true, false])));
        for path in changed.iter().filter(|path| has_name_of_code(path)) {
            kinds.remove(&unit_of(path));
        }
        let mut added = if kinds.is_empty() { Vec::new() } else { list()? };
        added.retain(|path| {
            self.is_data(path) && !self.offered.contains_key(path) && !items.contains_key(path)
        });
        Ok(added.iter().map(|path| unit_of(path)).filter(|unit| kinds.contains_key(unit)).collect())
    }

    /// Returns the files of containers that the deploy lacks, in the units that are evidently copies of the volume's.
    fn lacking_files(&self, merge: &Merge, unit_of: UnitOf<'_>, list: List<'_>) -> io::Result<Vec<PathBuf>> {
        let Record { items, fetched, saved, .. } = &self.before;
        let (mut added, mut recognized, mut edited) = (Vec::new(), Vec::new(), Vec::new());
        for (path, case) in merge.cases.iter().filter(|(path, _)| self.is_data(path)) {
            match case {
                Case::Missing if self.offered[path].content != Content::Folder => added.push(path),
                Case::Fetched if !fetched.contains_key(path) => recognized.push(path),
                Case::Edited(_) => edited.push(path),
                Case::Missing | Case::Fetched | Case::Outdated(_) | Case::Current(_) => {}
                Case::Kept | Case::Newer | Case::Conflict => {}
            }
        }
        let put_back = added.iter().chain(&recognized).copied().filter(|path| saved.contains(*path));
        let [put_back, added, recognized, edited] = [Vec::from_iter(put_back), added, recognized, edited]
            .map(|paths| BTreeSet::from_iter(paths.into_iter().map(|path| unit_of(path))));
        let saved_states = &put_back | &(&added & &recognized);
        let copies = &saved_states | &edited;
        let mut paths = if copies.is_empty() { Vec::new() } else { list()? };
        paths.retain(|path| self.is_data(path) && !self.offered.contains_key(path));
        paths.retain(|path| match fetched.contains_key(path) {
            true => copies.contains(&unit_of(path)),
            false => saved_states.contains(&unit_of(path)) && !items.contains_key(path),
        });
        paths.sort();
        Ok(paths)
    }
}

fn has_name_of_code(path: &Path) -> bool {
    path.extension().is_some_and(|found| CODE_EXTENSIONS.iter().any(|known| found == *known))
}

fn take_back<T: Clone>(
    now: &mut BTreeMap<PathBuf, T>,
    before: &BTreeMap<PathBuf, T>,
    is_meant: impl Fn(&Path) -> bool,
) {
    now.retain(|path, _| !is_meant(path));
    now.extend(before.clone().into_iter().filter(|(path, _)| is_meant(path)));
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
