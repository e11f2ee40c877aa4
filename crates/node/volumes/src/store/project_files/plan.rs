//! Compares three versions of each file: the one that a deploy supplies, the recorded one, and that in the volume.

mod data;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use blake3::Hash;

use super::{Owner, ProjectFiles};

/// The files that keep an otherwise empty folder in a repository.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];

/// The number of earlier versions that a record has of each file.
const MAX_EARLIER: usize = 10;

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

/// Returns the paths of the files that the volume has in a mount.
type List<'a> = &'a dyn Fn() -> io::Result<Vec<PathBuf>>;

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

/// The paths at which a volume differs from its deploy.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Skipped {
    /// The supplied version was not copied, because the volume has one of its own.
    pub not_copied: Vec<PathBuf>,
    /// The deploy no longer has these, but they were changed, or may be data that a new checkout lacks.
    pub not_removed: Vec<PathBuf>,
    /// The deploy has these as they were fetched, and containers have changed them since.
    pub newer: Vec<PathBuf>,
    /// All changes of untracked files, if some of them would merge two states of data.
    pub withheld: Vec<PathBuf>,
}

/// The result of judging each file of a deploy by itself.
#[derive(Default)]
struct Merge {
    changes: Changes,
    skipped: Skipped,
    /// Of the files that differ from the record.
    cases: Vec<(PathBuf, Case)>,
    /// The project has deleted these, and containers have changed them.
    refused_removals: Vec<PathBuf>,
}

/// The deploys that remove a file if they lack it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    /// All, because the file is code.
    Tracked,
    /// Those from the checkout with this id. Any other one may never have had the file.
    Untracked(Option<String>),
}

/// The relation of a supplied file to that in the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    /// The volume lacks it, and no container has deleted it.
    Missing,
    /// The volume has the file of an earlier deploy, or a mount point.
    Outdated(Owner),
    /// The volume has the same content. It may need another owner.
    Current(Owner),
    /// The state in the volume takes precedence, and no edit of the project is lost.
    Kept,
    /// A container has written the same content, so the file was fetched from the volume. It is still data, which a
    /// rollback must not replace.
    Fetched,
    /// The project has edited a fetched file, which containers have left alone since.
    Edited(Owner),
    /// Containers have changed a fetched file, which the project has left alone.
    Newer,
    /// Both the project and a container have changed it.
    Conflict,
}

/// The state of a recorded file that a deploy no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leftover {
    /// The volume lacks it, or it is data that was only fetched.
    Forgotten,
    /// The project has deleted it, and no container has changed it.
    Deleted,
    /// The project has deleted it, but containers need or have changed it.
    Conflict,
    MayBeData,
}

/// The knowledge about earlier deploys of a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum History {
    Recorded,
    /// Deploys have supplied the volume, but it has arrived without its record.
    Lost,
    /// The files come from elsewhere. Untracked files of the project may be another state of the same data.
    Imported,
}

/// One file of a deploy.
#[derive(Clone, Copy)]
struct Versions<'a> {
    path: &'a Path,
    new: Item,
    recorded: Option<Item>,
    present: Option<(Item, State)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// Whether the volume had content before its first deploy.
    is_adopted: bool,
    /// The hash of the last deploy of each mount.
    mounts: BTreeMap<PathBuf, Hash>,
    pub(super) items: Listing,
    /// Lacks the items of deploys without a checkout.
    origins: BTreeMap<PathBuf, Origin>,
    /// The edits that were not copied. Every replica names them, because the first one may end before anybody looks.
    pub(super) conflicts: BTreeSet<PathBuf>,
    /// The changes of data that were not made, which every replica names too. `None` is a removal.
    withheld: BTreeMap<PathBuf, Option<Item>>,
    /// The files of containers that the project has too, with the last content that both had.
    pub(super) fetched: BTreeMap<PathBuf, Content>,
    /// The contents that preceded a fetch, oldest first. They come from rollbacks and old checkouts, and are no edits.
    earlier: BTreeMap<PathBuf, Vec<Content>>,
    /// The files of containers that users have copied to any place.
    pub(super) saved: BTreeSet<PathBuf>,
    /// Set if the volume stands for this single file of a host.
    pub(super) only_file: Option<PathBuf>,
}

impl Record {
    pub(super) fn new(is_adopted: bool) -> Record {
        Record { is_adopted, ..Record::default() }
    }

    /// Returns the changes of the volume, and records the deploy.
    pub(super) fn plan(
        &mut self,
        files: ProjectFiles<'_>,
        offered: &Listing,
        look: Look<'_>,
        list: List<'_>,
    ) -> io::Result<(Changes, Skipped)> {
        self.settle_withheld(look)?;
        let hash = blake3::hash(&encode_items(offered));
        let mut merge = Merge::default();
        if self.mounts.insert(files.id.into(), hash) != Some(hash) {
            self.withheld.retain(|path, _| !path.starts_with(files.path));
            let history = self.history(files, offered, look)?;
            let deploy = data::Deploy { files, offered, before: self.clone() };
            merge = self.plan_removals(files, offered, look)?;
            self.plan_copies(files, offered, history, &mut merge, look)?;
            if history == History::Recorded {
                if files.checkout.is_some_and(|checkout| checkout.id.is_some())
                    && !deploy.before.items.is_empty()
                {
                    deploy.keep_one_state(&mut merge, self, list)?;
                }
                self.conflicts.extend(merge.skipped.not_copied.drain(..));
            }
            self.origins.retain(|path, _| self.items.contains_key(path));
            self.earlier.retain(|path, _| {
                self.items.contains_key(path)
                    || self.fetched.contains_key(path)
                    || self.withheld.contains_key(path)
            });
        }
        Ok((merge.changes, Skipped { withheld: self.withheld_below(files.path), ..merge.skipped }))
    }

    pub(super) fn withheld_below(&self, top: &Path) -> Vec<PathBuf> {
        self.withheld.keys().filter(|path| path.starts_with(top)).cloned().collect()
    }

    /// Returns the edits that a plan has refused since this earlier state of its record.
    pub(super) fn refused_since(&self, before: &Record) -> Vec<PathBuf> {
        let content = |item: Option<&Item>| item.map(|item| item.content);
        let is_edited = |path: &&PathBuf| content(self.items.get(*path)) != content(before.items.get(*path));
        let is_new = |(path, item): &(&PathBuf, &Option<Item>)| {
            before.withheld.get(*path).is_none_or(|old| content(old.as_ref()) != content(item.as_ref()))
        };
        let withheld = self.withheld.iter().filter(is_new).map(|(path, _)| path);
        self.conflicts.iter().filter(is_edited).chain(withheld).cloned().collect()
    }

    fn plan_copies(
        &mut self,
        files: ProjectFiles<'_>,
        offered: &Listing,
        history: History,
        Merge { changes, skipped, cases, .. }: &mut Merge,
        look: Look<'_>,
    ) -> io::Result<()> {
        for (path, new) in offered.clone() {
            self.origins.extend(files.origin(&path).map(|origin| (path.clone(), origin)));
            let recorded = self.items.insert(path.clone(), new);
            let is_unchanged = recorded == Some(new) && !files.is_only_file(&path, new);
            if is_unchanged || skipped.not_copied.last().is_some_and(|folder| path.starts_with(folder)) {
                continue;
            }
            let file = Versions { path: &path, new, recorded, present: look(&path)? };
            let case = match self.classify_fetched(files, file, look)? {
                Some(case) => case,
                None => self.classify(files, file, history, changes, look)?,
            };
            if let Some(old) = recorded.filter(|_| file.is_edited() && !self.fetched.contains_key(&path)) {
                self.add_earlier(&path, old.content);
            }
            cases.push((path.clone(), case));
            match case {
                Case::Missing if new.content == Content::Folder => {
                    changes.push((path, Change::Create(files.owner(new))))
                }
                Case::Missing => {
                    self.fetched.remove(&path);
                    changes.push((path, Change::Copy(files.owner(new))));
                }
                Case::Outdated(owner) => {
                    self.fetched.remove(&path);
                    changes.push((path, Change::Copy(owner)));
                }
                Case::Edited(owner) => {
                    self.fetched.insert(path.clone(), new.content);
                    changes.push((path, Change::Copy(owner)));
                }
                Case::Current(owner) if file.needs_owner(owner) => changes.push((path, Change::Give(owner))),
                Case::Current(_) | Case::Kept => {}
                Case::Fetched => self.add_fetched(&path, new.content, recorded),
                Case::Newer => {
                    self.conflicts.remove(&path);
                    skipped.newer.push(path);
                }
                Case::Conflict => skipped.not_copied.push(path),
            }
        }
        Ok(())
    }

    /// Whether a content of the volume stems from a container.
    pub(super) fn is_written(&self, path: &Path, content: Content) -> bool {
        self.fetched.contains_key(path) || self.items.get(path).is_none_or(|item| item.content != content)
    }

    /// Records that the project has a container's version of a file, in place of the `supplied` one.
    pub(super) fn add_fetched(&mut self, path: &Path, content: Content, supplied: Option<Item>) {
        let replaced = self.fetched.insert(path.to_owned(), content);
        for old in supplied.map(|item| item.content).into_iter().chain(replaced).filter(|old| *old != content)
        {
            self.add_earlier(path, old);
        }
    }

    fn add_earlier(&mut self, path: &Path, content: Content) {
        let contents = self.earlier.entry(path.to_owned()).or_default();
        contents.retain(|other| *other != content);
        contents.push(content);
        contents.drain(..contents.len().saturating_sub(MAX_EARLIER));
    }

    /// Returns `None` if no fetch has a bearing on the file.
    fn classify_fetched(
        &self,
        files: ProjectFiles<'_>,
        file: Versions<'_>,
        look: Look<'_>,
    ) -> io::Result<Option<Case>> {
        let Versions { path, new, present, .. } = file;
        let Some(&fetched) = self.fetched.get(path).filter(|_| file.is_edited()) else { return Ok(None) };
        let is_edit = new.content != Content::Folder
            && self.earlier.get(path).is_none_or(|contents| !contents.contains(&new.content));
        Ok(match present.map(|(item, _)| item) {
            None if files.is_only_file(path, new) => None,
            Some(item) if item.content == new.content => Some(Case::Fetched),
            _ if new.content == fetched => Some(Case::Newer),
            Some(item) if item.content == fetched => {
                let is_safe =
                    is_edit && !is_foreign_journal(path, &[]) && !has_live_journal(path, &self.items, look)?;
                Some(if is_safe { Case::Edited(item.owner) } else { Case::Conflict })
            }
            Some(_) | None => None,
        })
    }

    fn history(&self, files: ProjectFiles<'_>, offered: &Listing, look: Look<'_>) -> io::Result<History> {
        if !self.is_adopted || files.path.ancestors().any(|path| self.items.contains_key(path)) {
            return Ok(History::Recorded);
        }
        for path in offered.keys() {
            if matches!(look(path)?, Some((_, State::Stamped))) {
                return Ok(History::Lost);
            }
        }
        Ok(History::Imported)
    }

    /// `changes` are those of the earlier paths.
    fn classify(
        &self,
        files: ProjectFiles<'_>,
        file: Versions<'_>,
        history: History,
        changes: &Changes,
        look: Look<'_>,
    ) -> io::Result<Case> {
        let Versions { path, new, present, .. } = file;
        let is_only_file = files.is_only_file(path, new);
        let adopts = history != History::Recorded;
        let is_of_deploys = match present {
            Some((_, state)) => state == State::Stamped,
            None => history == History::Lost || files.origin(path) == Some(Origin::Tracked),
        };
        let is_imported = adopts && !is_only_file && !is_of_deploys;
        let is_protected = is_imported || is_foreign_journal(path, changes);
        Ok(match present {
            None if is_below_file(path, look)? => Case::Conflict,
            None if is_only_file => Case::Missing,
            Some((item, state)) if item.content == new.content => match state {
                State::Filled if file.is_edited() && new.content != Content::Folder && !adopts => {
                    Case::Fetched
                }
                _ if is_protected => Case::Kept,
                _ => Case::Current(files.next_owner(file, item)),
            },
            _ if is_protected || has_live_journal(path, &self.items, look)? => Case::Conflict,
            _ if !file.is_edited() => Case::Kept,
            None => Case::Missing,
            Some((item, _)) if file.is_replaceable() => Case::Outdated(files.next_owner(file, item)),
            Some(_) => Case::Conflict,
        })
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

    /// Returns the removals, and the paths that stay.
    fn plan_removals(
        &mut self,
        files: ProjectFiles<'_>,
        offered: &Listing,
        look: Look<'_>,
    ) -> io::Result<Merge> {
        let filled: BTreeSet<&Path> =
            offered.iter().filter(is_content).flat_map(|(path, _)| path.ancestors()).collect();
        let missing = self
            .items
            .iter()
            .filter(|(path, _)| path.starts_with(files.path) && !offered.contains_key(*path));
        let (mut changes, mut kept) = (Changes::new(), Vec::<PathBuf>::new());
        let mut refused_removals = Vec::new();
        for (path, old) in missing.map(|(path, item)| (path.clone(), *item)).collect::<Vec<_>>() {
            let is_deleted = match (self.origins.get(&path), files.checkout) {
                (Some(Origin::Tracked), checkout) => checkout.is_some() || !filled.is_empty(),
                (Some(Origin::Untracked(id)), Some(own)) => id.is_some() && id.as_deref() == own.id,
                (Some(Origin::Untracked(_)), None) => false,
                // The rest of its folder is the only evidence.
                (None, _) => {
                    old.content != Content::Folder && path.parent().is_some_and(|top| filled.contains(top))
                }
            };
            let leftover = match look(&path)? {
                None => Leftover::Forgotten,
                Some(_) if self.fetched.contains_key(&path) => Leftover::Forgotten,
                Some(_) if !is_deleted => Leftover::MayBeData,
                Some((present, _)) if present.content != old.content => Leftover::Conflict,
                Some(_) if is_foreign_journal(&path, &[]) => Leftover::Conflict,
                Some(_) => Leftover::Deleted,
            };
            match leftover {
                Leftover::Forgotten => drop(self.items.remove(&path)),
                Leftover::Deleted => {
                    self.items.remove(&path);
                    changes.push((path, Change::Remove));
                }
                Leftover::Conflict => {
                    refused_removals.push(path.clone());
                    kept.push(path);
                }
                Leftover::MayBeData if kept.last().is_some_and(|folder| path.starts_with(folder)) => {}
                Leftover::MayBeData => kept.push(path),
            }
        }
        // Folders are removed after their content.
        changes.reverse();
        let skipped = Skipped { not_removed: kept, ..Skipped::default() };
        Ok(Merge { changes, skipped, cases: Vec::new(), refused_removals })
    }

    /// Returns pairs of a description and a path, each of which ends with a null byte.
    pub(super) fn encode(&self) -> Vec<u8> {
        let adopted = self.is_adopted.then(|| pair("adopted", Path::new("")));
        let mounts = self.mounts.iter().map(|(id, hash)| pair(&format!("mount {hash}"), id));
        let origins = self.origins.iter().map(|(path, origin)| match origin {
            Origin::Tracked => pair("tracked", path),
            Origin::Untracked(None) => pair("untracked", path),
            Origin::Untracked(Some(id)) => pair(&format!("untracked {id}"), path),
        });
        let version = |kind, content, path: &Path| pair(&format!("{kind} {}", encode_content(content)), path);
        let fetched = self.fetched.iter().map(|(path, content)| version("fetched", *content, path));
        let earlier = self
            .earlier
            .iter()
            .flat_map(|(path, all)| all.iter().map(move |content| version("earlier", *content, path)));
        let withheld = self.withheld.iter().map(|(path, item)| {
            pair(&format!("withheld {}", item.map(encode_item).unwrap_or_default()), path)
        });
        adopted
            .into_iter()
            .chain(mounts)
            .chain(origins)
            .chain(fetched.chain(earlier).chain(withheld))
            .chain(self.only_file.iter().map(|path| pair("only", path)))
            .chain(self.saved.iter().map(|path| pair("saved", path)))
            .chain(self.conflicts.iter().map(|path| pair("conflict", path)))
            .chain([encode_items(&self.items)])
            .flatten()
            .collect()
    }

    /// Leaves out damaged entries, whose files then count as those of containers.
    pub(super) fn decode(bytes: &[u8]) -> Record {
        let (mut record, mut parts) = (Record::default(), bytes.split(|byte| *byte == 0));
        let mut keeps_all = false;
        while let (Some(text), Some(path)) = (parts.next(), parts.next()) {
            let (text, path) = (String::from_utf8_lossy(text), PathBuf::from(OsStr::from_bytes(path)));
            match text.split(' ').collect::<Vec<_>>()[..] {
                ["adopted"] => record.is_adopted = true,
                // Old records have `added` and `keeps`.
                ["tracked" | "added"] => drop(record.origins.insert(path, Origin::Tracked)),
                ["keeps"] => keeps_all = true,
                ["untracked", ref id @ ..] => {
                    record.origins.insert(path, Origin::Untracked(id.first().map(|id| (*id).to_owned())));
                }
                ["conflict"] => drop(record.conflicts.insert(path)),
                ["fetched", ref words @ ..] => {
                    record.fetched.extend(decode_content(words).map(|content| (path, content)))
                }
                ["earlier", ref words @ ..] => {
                    record.earlier.entry(path).or_default().extend(decode_content(words))
                }
                ["withheld", ref words @ ..] => drop(record.withheld.insert(path, decode_item(words))),
                ["only"] => record.only_file = Some(path),
                ["saved"] => drop(record.saved.insert(path)),
                ["mount", hash] => record.mounts.extend(hash.parse().map(|hash| (path, hash))),
                ref words => record.items.extend(decode_item(words).map(|item| (path, item))),
            }
        }
        for path in record.items.keys().filter(|_| keeps_all) {
            record.origins.entry(path.clone()).or_insert(Origin::Untracked(None));
        }
        record
    }
}

impl Versions<'_> {
    /// Whether the project has changed the content.
    fn is_edited(self) -> bool {
        self.recorded.is_none_or(|old| old.content != self.new.content)
    }

    /// Whether the volume has only the empty file or folder that another mount has left.
    fn is_mount_point(self) -> bool {
        matches!(self.present, Some((_, State::Empty)))
            && self.recorded.is_none_or(|old| old.content == Content::Folder && self.is_edited())
    }

    /// Whether the new file can take the place of the present one without a loss.
    fn is_replaceable(self) -> bool {
        let is_as_supplied = self.present.is_some_and(|(present, state)| match self.recorded {
            Some(old) => old.content == present.content && present.content != Content::Folder,
            None => state == State::Stamped,
        });
        self.new.content != Content::Folder && (is_as_supplied || self.is_mount_point())
    }

    fn needs_owner(self, owner: Owner) -> bool {
        !matches!(self.new.content, Content::Link(_))
            && self.present.is_some_and(|(item, _)| item.owner != owner)
    }
}

impl ProjectFiles<'_> {
    /// Whether the deploy is this single file, which its mount needs in any case.
    fn is_only_file(self, path: &Path, item: Item) -> bool {
        path == self.path && item.content != Content::Folder
    }

    fn origin(self, path: &Path) -> Option<Origin> {
        let checkout = self.checkout?;
        let inner = path.strip_prefix(self.path).ok()?;
        Some(match checkout.untracked.iter().any(|top| top == "." || inner.starts_with(top)) {
            true => Origin::Untracked(checkout.id.map(str::to_owned)),
            false => Origin::Tracked,
        })
    }

    /// Returns the owner for a file that the volume has.
    fn next_owner(self, file: Versions<'_>, present: Item) -> Owner {
        // Programs often give their files to their own user.
        let is_as_supplied =
            file.recorded.map_or(present.owner.uid == 0, |old| present.owner == self.owner(old));
        let owner =
            if is_as_supplied || file.is_mount_point() { self.owner(file.new) } else { present.owner };
        // The checkout of another user must not lock the program out.
        let is_of_user = self.user.0 != 0 && present.owner.uid == self.user.0 && !file.is_edited();
        if is_of_user { Owner { mode: owner.mode, ..present.owner } } else { owner }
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
    let database = path.to_str().and_then(database_files::of_journal).map(Path::new);
    database.filter(|it| it.extension().is_some()).is_some_and(|database| {
        !changes.iter().any(|(path, change)| path == database && matches!(change, Change::Copy(_)))
    })
}

/// Whether a program has changes of a database in a journal, so that the file only seems to be unchanged.
fn has_live_journal(path: &Path, supplied: &Listing, look: Look<'_>) -> io::Result<bool> {
    let mut journal = path.as_os_str().to_owned();
    journal.push(database_files::JOURNALS[0]);
    let (journal, fits) = (Path::new(&journal), path.file_name().is_some_and(|name| name.len() < 250));
    Ok(fits
        && look(journal)?
            .is_some_and(|(item, _)| supplied.get(journal).is_none_or(|old| old.content != item.content)))
}

fn pair(text: &str, path: &Path) -> Vec<u8> {
    [text.as_bytes(), b"\0", path.as_os_str().as_bytes(), b"\0"].concat()
}

fn encode_items(items: &Listing) -> Vec<u8> {
    items.iter().flat_map(|(path, item)| pair(&encode_item(*item), path)).collect()
}

fn encode_item(Item { content, owner: Owner { uid, gid, mode } }: Item) -> String {
    format!("{uid} {gid} {mode} {}", encode_content(content))
}

fn encode_content(content: Content) -> String {
    match content {
        Content::File(hash) => format!("file {hash}"),
        Content::Link(hash) => format!("link {hash}"),
        Content::Folder | Content::Other => "folder".to_owned(),
    }
}

fn decode_item(words: &[&str]) -> Option<Item> {
    let [uid, gid, mode, content @ ..] = words else { return None };
    Some(Item {
        content: decode_content(content)?,
        owner: Owner { uid: uid.parse().ok()?, gid: gid.parse().ok()?, mode: mode.parse().ok()? },
    })
}

fn decode_content(words: &[&str]) -> Option<Content> {
    match words {
        ["file", hash] => hash.parse().ok().map(Content::File),
        ["link", hash] => hash.parse().ok().map(Content::Link),
        ["folder"] => Some(Content::Folder),
        _ => None,
    }
}
