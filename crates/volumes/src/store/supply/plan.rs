//! Compares three versions of each file: the one that a deploy supplies, the recorded one, and that in the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use blake3::Hash;

use super::{Owner, Supply};

/// The files that keep an otherwise empty folder in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// The journals of SQLite, which damage any database but their own.
const JOURNALS: [&str; 3] = ["-wal", "-shm", "-journal"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    File(Hash),
    Link(Hash),
    Folder,
    Other,
}

impl Content {
    pub(super) fn of_link(target: &[u8]) -> Content {
        Content::Link(blake3::hash(target))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) content: Content,
    pub(super) owner: Owner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Empty,
    /// A file that is as some deploy wrote it.
    Stamped,
    Filled,
}

/// Items by their paths in the volume.
pub(super) type Listing = BTreeMap<PathBuf, Item>;

/// Returns the item at a path of the volume.
type Look<'a> = &'a dyn Fn(&Path) -> io::Result<Option<(Item, State)>>;

/// In the order of their execution.
type Changes = Vec<(PathBuf, Change)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Copy(Owner),
    /// Creates a folder.
    Create(Owner),
    Give(Owner),
    Remove,
}

/// The paths at which a volume differs from its supply.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// The supplied version was not copied, because the volume has one of its own.
    pub not_copied: Vec<PathBuf>,
    /// The supply no longer has these, but they were changed, or may be data that a new checkout lacks.
    pub not_removed: Vec<PathBuf>,
}

#[derive(Debug, Default)]
pub(super) struct Record {
    /// Whether the volume had content before its first supply.
    pub(super) is_adopted: bool,
    /// Whether any supply had [`Supply::may_be_data`].
    pub(super) keeps_files: bool,
    /// The hash of the last supply of each mount.
    pub(super) mounts: BTreeMap<PathBuf, Hash>,
    pub(super) items: Listing,
    /// The items that came after the first supply, which alone can have brought data from elsewhere.
    pub(super) added: BTreeSet<PathBuf>,
    /// The edits that were not copied. Every replica names them, because the first one may end before anybody looks.
    pub(super) conflicts: BTreeSet<PathBuf>,
}

impl Record {
    /// Returns the changes of the volume, and records the supply.
    pub(super) fn plan(
        &mut self,
        supply: Supply<'_>,
        offered: Listing,
        look: Look<'_>,
    ) -> io::Result<(Changes, Skipped)> {
        let hash = blake3::hash(&encode_items(&offered));
        if self.mounts.insert(supply.id.into(), hash) == Some(hash) {
            return Ok((Changes::new(), Skipped::default()));
        }
        let (mut changes, mut skipped) = (Changes::new(), Skipped::default());
        let adopts = self.is_adopted && !supply.path.ancestors().any(|path| self.items.contains_key(path));
        let is_first = !self.items.iter().filter(is_content).any(|(path, _)| path.starts_with(supply.path));
        self.keeps_files |= supply.may_be_data;
        self.plan_removals(supply.path, &offered, look, (&mut changes, &mut skipped))?;
        for (path, new) in offered {
            // The mount of a single file needs it in any case.
            let is_needed = path == supply.path && new.content != Content::Folder;
            let old = self.items.insert(path.clone(), new);
            if old == Some(new) && !is_needed
                || skipped.not_copied.last().is_some_and(|it| path.starts_with(it))
            {
                continue;
            }
            let present = look(&path)?;
            let has_content = present.is_some_and(|(item, _)| item.content == new.content);
            let is_stamped = matches!(present, Some((_, State::Stamped)));
            if present.is_none() && old.is_none() && !is_first {
                self.added.insert(path.clone());
            }
            // A file that was fetched from the volume is still data, which a rollback must not replace.
            let is_news = new.content != Content::Folder && old.is_none_or(|old| old.content != new.content);
            if has_content && is_news && !adopts && matches!(present, Some((_, State::Filled))) {
                self.items.remove(&path);
                continue;
            }
            let change = match present {
                None if is_below_file(&path, look)? => Err(Conflict),
                None if is_needed => Ok(Some(Change::Copy(supply.owner(new)))),
                _ if adopts && !is_needed && !is_stamped || is_foreign_journal(&path, &changes) => {
                    has_content.then_some(None).ok_or(Conflict)
                }
                _ if has_live_journal(&path, &self.items, look)? && !has_content => Err(Conflict),
                _ => supply.compare(old, new, present),
            };
            match change {
                Ok(change) => changes.extend(change.map(|change| (path, change))),
                Err(Conflict) => skipped.not_copied.push(path),
            }
        }
        if !adopts {
            self.conflicts.extend(skipped.not_copied.drain(..));
        }
        Ok((changes, skipped))
    }

    /// Forgets the conflicts that are resolved, and returns the others below a path.
    pub(super) fn open_conflicts(&mut self, top: &Path, look: Look<'_>) -> io::Result<Vec<PathBuf>> {
        for path in std::mem::take(&mut self.conflicts) {
            let present = look(&path)?.map(|(item, _)| item.content);
            if self.items.get(&path).is_some_and(|supplied| Some(supplied.content) != present) {
                self.conflicts.insert(path);
            }
        }
        Ok(self.conflicts.iter().filter(|path| path.starts_with(top)).cloned().collect())
    }

    fn plan_removals(
        &mut self,
        top: &Path,
        offered: &Listing,
        look: Look<'_>,
        (changes, skipped): (&mut Changes, &mut Skipped),
    ) -> io::Result<()> {
        let filled: BTreeSet<&Path> =
            offered.iter().filter(is_content).flat_map(|(path, _)| path.ancestors()).collect();
        let missing =
            self.items.iter().filter(|(path, _)| path.starts_with(top) && !offered.contains_key(*path));
        for (path, old) in missing.map(|(path, item)| (path.clone(), *item)).collect::<Vec<_>>() {
            if skipped.not_removed.last().is_some_and(|it| path.starts_with(it)) {
                continue;
            }
            let is_deleted = !self.keeps_files
                && old.content != Content::Folder
                && path.parent().is_some_and(|it| filled.contains(it))
                || !filled.is_empty() && self.added.remove(&path);
            match look(&path)? {
                None => drop(self.items.remove(&path)),
                Some((present, _))
                    if is_deleted && present.content == old.content && !is_foreign_journal(&path, &[]) =>
                {
                    self.items.remove(&path);
                    changes.push((path, Change::Remove));
                }
                Some(_) => skipped.not_removed.push(path),
            }
        }
        // Folders are removed after their content.
        changes.reverse();
        Ok(())
    }

    /// Returns pairs of a description and a path, each of which ends with a null byte.
    pub(super) fn encode(&self) -> Vec<u8> {
        let adopted = self.is_adopted.then(|| pair("adopted", Path::new("")));
        let mounts = self.mounts.iter().map(|(id, hash)| pair(&format!("mount {hash}"), id));
        let keeps = self.keeps_files.then(|| pair("keeps", Path::new("")));
        adopted
            .into_iter()
            .chain(keeps)
            .chain(mounts)
            .chain(self.added.iter().map(|path| pair("added", path)))
            .chain(self.conflicts.iter().map(|path| pair("conflict", path)))
            .chain([encode_items(&self.items)])
            .flatten()
            .collect()
    }

    /// Leaves out damaged entries, whose files then count as those of containers.
    pub(super) fn decode(bytes: &[u8]) -> Record {
        let (mut record, mut parts) = (Record::default(), bytes.split(|byte| *byte == 0));
        while let (Some(text), Some(path)) = (parts.next(), parts.next()) {
            let (text, path) = (String::from_utf8_lossy(text), PathBuf::from(OsStr::from_bytes(path)));
            match text.split(' ').collect::<Vec<_>>()[..] {
                ["adopted"] => record.is_adopted = true,
                ["added"] => drop(record.added.insert(path)),
                ["conflict"] => drop(record.conflicts.insert(path)),
                ["keeps"] => record.keeps_files = true,
                ["mount", hash] => record.mounts.extend(hash.parse().map(|hash| (path, hash))),
                ref words => record.items.extend(decode_item(words).map(|item| (path, item))),
            }
        }
        record
    }
}

/// Both the supply and a container have changed a file.
struct Conflict;

impl Supply<'_> {
    fn compare(
        self,
        old: Option<Item>,
        new: Item,
        present: Option<(Item, State)>,
    ) -> Result<Option<Change>, Conflict> {
        let is_edited = old.is_none_or(|old| old.content != new.content);
        let Some((present, state)) = present else {
            let create = if new.content == Content::Folder { Change::Create } else { Change::Copy };
            return Ok(is_edited.then(|| create(self.owner(new))));
        };
        let is_mount_point =
            state == State::Empty && old.is_none_or(|old| old.content == Content::Folder && is_edited);
        // Programs often give their files to their own user.
        let is_as_supplied = old.map_or(present.owner.uid == 0, |old| present.owner == self.owner(old));
        let owner = if is_as_supplied || is_mount_point { self.owner(new) } else { present.owner };
        // The checkout of another user must not lock the program out.
        let is_of_user = self.user.0 != 0 && present.owner.uid == self.user.0 && !is_edited;
        let owner = if is_of_user { Owner { mode: owner.mode, ..present.owner } } else { owner };
        if present.content == new.content {
            let is_link = matches!(new.content, Content::Link(_));
            return Ok((owner != present.owner && !is_link).then_some(Change::Give(owner)));
        }
        let is_unchanged = state == State::Stamped && old.is_none()
            || present.content != Content::Folder && old.is_some_and(|old| old.content == present.content);
        match (is_edited, new.content != Content::Folder && (is_unchanged || is_mount_point)) {
            (false, _) => Ok(None),
            (true, true) => Ok(Some(Change::Copy(owner))),
            (true, false) => Err(Conflict),
        }
    }

    fn owner(self, Item { owner, .. }: Item) -> Owner {
        let (uid, gid) = self.user;
        if (owner.uid, owner.gid) == (0, 0) { Owner { uid, gid, ..owner } } else { owner }
    }
}

fn is_content((path, item): &(&PathBuf, &Item)) -> bool {
    item.content != Content::Folder && !PLACEHOLDERS.iter().any(|name| path.ends_with(name))
}

/// Whether a container has put a file or a link in the place of one of the folders of a path.
fn is_below_file(path: &Path, look: Look<'_>) -> io::Result<bool> {
    let nearest = path.ancestors().skip(1).find_map(|it| look(it).transpose()).transpose()?;
    Ok(nearest.is_some_and(|(item, _)| item.content != Content::Folder))
}

/// Whether a path is the journal of a database that is not copied with it.
fn is_foreign_journal(path: &Path, changes: &[(PathBuf, Change)]) -> bool {
    let database = JOURNALS.iter().find_map(|end| path.to_str()?.strip_suffix(end)).map(Path::new);
    database.filter(|it| it.extension().is_some()).is_some_and(|database| {
        !changes.iter().any(|(path, change)| path == database && matches!(change, Change::Copy(_)))
    })
}

/// Whether a program has changes of a database in a journal, so that the file only seems to be unchanged.
fn has_live_journal(path: &Path, supplied: &Listing, look: Look<'_>) -> io::Result<bool> {
    let mut journal = path.as_os_str().to_owned();
    journal.push(JOURNALS[0]);
    let (journal, fits) = (Path::new(&journal), path.file_name().is_some_and(|name| name.len() < 250));
    Ok(fits
        && look(journal)?
            .is_some_and(|(item, _)| supplied.get(journal).is_none_or(|old| old.content != item.content)))
}

fn pair(text: &str, path: &Path) -> Vec<u8> {
    [text.as_bytes(), b"\0", path.as_os_str().as_bytes(), b"\0"].concat()
}

fn encode_items(items: &Listing) -> Vec<u8> {
    let encode = |(path, Item { content, owner: Owner { uid, gid, mode } }): (&PathBuf, &Item)| {
        let content = match content {
            Content::File(hash) => format!("file {hash}"),
            Content::Link(hash) => format!("link {hash}"),
            Content::Folder | Content::Other => "folder".to_owned(),
        };
        pair(&format!("{uid} {gid} {mode} {content}"), path)
    };
    items.iter().flat_map(encode).collect()
}

fn decode_item(words: &[&str]) -> Option<Item> {
    let [uid, gid, mode, content @ ..] = words else { return None };
    let content = match content {
        ["file", hash] => Content::File(hash.parse().ok()?),
        ["link", hash] => Content::Link(hash.parse().ok()?),
        ["folder"] => Content::Folder,
        _ => return None,
    };
    Some(Item {
        content,
        owner: Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()?, mode: mode.parse().ok()? },
    })
}
