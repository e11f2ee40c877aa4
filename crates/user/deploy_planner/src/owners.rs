//! The owners and modes of mounted files, which differ between checkouts of one commit.
//!
//! Git stores only whether a file is executable. So a mount keeps the owners and modes with which it was deployed
//! ([`keep`]), and a new one goes to the user of its container if that user needs it ([`is_closed`], [`give`]).

use std::collections::{BTreeMap, BTreeSet};

use model::{
    FileAccess, Mount, Values,
    value_set::{UNNAMED, folders_of},
};

/// The bits of a mode that are an input: whether the owner may execute a file, and whether others may read it.
pub const INPUT_BITS: u16 = 0o104;
/// The mode of a folder that a mount does not list.
const FOLDER_MODE: u16 = 0o755;

/// Returns the access of a file or folder in a mount of values, and whether the mount lists it.
fn access_of(mount: &Mount, path: &str, is_file: bool) -> Option<(FileAccess, bool)> {
    let Mount::Values { owner, mode, access, .. } = mount else { return None };
    let implied =
        || Some(FileAccess { owner: owner.clone(), mode: if is_file { (*mode)? } else { FOLDER_MODE } });
    access.get(path).cloned().or_else(implied).zip(Some(access.contains_key(path)))
}

/// Gives the files of a bind mount the owners of the deployed one, and also its modes unless an input differs.
pub fn keep(new: &mut Mount, deployed: &Mount, files: &Values) {
    let local = new.clone();
    let (Mount::Values { owner, mode, access, .. }, Mount::Values { owner: old_owner, mode: old_mode, .. }) =
        (new, deployed)
    else {
        return;
    };
    let merged = |path: &str, is_file: bool| {
        let (local, _) = access_of(&local, path, is_file)?;
        // A folder that had no files has only the owner of its top.
        let (old, _) = access_of(deployed, path, is_file).or_else(|| {
            Some((FileAccess { mode: local.mode, ..access_of(deployed, ".", false)?.0 }, false))
        })?;
        let is_same = old.mode & INPUT_BITS == local.mode & INPUT_BITS;
        Some(FileAccess { mode: if is_same { old.mode } else { local.mode }, ..old })
    };
    owner.clone_from(old_owner);
    if files.contains_key(UNNAMED) {
        *mode = merged(UNNAMED, true).map(|file| file.mode);
        return;
    }
    *mode = old_mode.or(*mode);
    let implied = BTreeSet::from_iter(files.keys().flat_map(|key| folders_of(key)).chain(["."]));
    let mut listed = BTreeMap::new();
    for path in files.keys().chain(access.keys()).map(String::as_str).chain(implied.iter().copied()) {
        let is_file = files.contains_key(path);
        let usual = if is_file { *mode } else { implied.contains(path).then_some(FOLDER_MODE) };
        let was_listed = access_of(deployed, path, is_file).is_some_and(|(_, is_listed)| is_listed);
        let differs = |own: &FileAccess| was_listed || (&own.owner, Some(own.mode)) != (&*owner, usual);
        listed.extend(merged(path, is_file).filter(differs).map(|own| (path.to_owned(), own)));
    }
    *access = listed;
}

/// The access that a container needs to a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    Reads,
    Writes,
}

/// Whether a user other than root may be unable to use a file or folder. `user` is that of the container, if it is
/// stated. Names count as other users, because only the image knows their numbers.
pub fn denies(FileAccess { owner, mode }: &FileAccess, user: Option<&str>, usage: Use) -> bool {
    // Without an owner, it goes to the user anyway.
    let Some((uid, gid)) = owner.as_deref().and_then(|owner| owner.split_once(':')) else { return false };
    let mut own = user.unwrap_or_default().split(':');
    let (is_owner, is_in_group) = (own.next() == Some(uid), own.next() == Some(gid));
    let needed = if usage == Use::Writes { 0o6 } else { 0o4 };
    !is_owner && mode >> if is_in_group { 3 } else { 0 } & needed != needed
}

/// Whether [`denies`] holds for any file or folder in a mount of values.
pub fn is_closed(mount: &Mount, user: Option<&str>, usage: Use) -> bool {
    let Mount::Values { owner, mode, access, .. } = mount else { return false };
    let usual = mode.map(|mode| FileAccess { owner: owner.clone(), mode });
    usual.iter().chain(access.values()).any(|one| denies(one, user, usage))
}

/// Gives all files in a mount of values to the user of its container.
pub fn give(mount: &mut Mount) {
    if let Mount::Values { owner, access, .. } = mount {
        access.values_mut().map(|one| &mut one.owner).chain([owner]).for_each(|owner| *owner = None);
    }
}
