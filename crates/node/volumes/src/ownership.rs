//! Gives all files of a volume to another owner.
//!
//! The top directory records the change in an extended attribute, which moves and backups keep, and which containers
//! cannot see. With it, later starts need not visit the files, an interrupted change is repeated, and a rollback finds
//! the previous owner.

use std::path::Path;

use rustix::fs::{AtFlags, Gid, Uid, XattrFlags};
use rustix::io::Errno;

use crate::error::{At, Error};
use crate::tree::Tree;

/// Its value is `done` or `begun`, the previous owner, and the revision: `done 999:999 2`.
const RECORD: &str = "trusted.wharf.owner";

/// A user and a group.
type Ids = (u32, u32);

/// The last change of a volume's owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The owner of the top directory before the change.
    pub previous: Ids,
    /// The number of the revision that asked for the change.
    pub revision: u64,
    is_done: bool,
}

impl Ownership {
    /// Returns `None` if the owner of the volume was never changed.
    pub fn of(volume: &Path) -> Result<Option<Ownership>, Error> {
        let mut value = [0; 64];
        match rustix::fs::getxattr(volume, RECORD, &mut value) {
            Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::RANGE) => Ok(None),
            length => Ok(Ownership::parse(&value[..length.at("look at", volume)?])),
        }
    }

    /// Whether all files were given to `owner`, and the top directory still belongs to it.
    pub fn is_given(volume: &Path, owner: Ids) -> Result<bool, Error> {
        Ok(Ownership::of(volume)?.is_some_and(|last| last.is_done) && owner_of(volume)? == owner)
    }

    /// Gives all files to `owner`, without following links. Files that programs create or rename meanwhile may keep
    /// their owners.
    pub fn give(volume: &Path, owner: Ids, revision: u64) -> Result<(), Error> {
        let previous = match Ownership::of(volume)? {
            Some(Ownership { previous, is_done: false, .. }) => previous,
            Some(_) | None => owner_of(volume)?,
        };
        let change = Ownership { previous, revision, is_done: true };
        change.write(&change.apply(volume, owner)?)
    }

    /// Reverts this change, and forgets it. After an interruption, the record still has the same previous owner.
    pub fn give_back(self, volume: &Path) -> Result<(), Error> {
        let tree = self.apply(volume, self.previous)?;
        rustix::fs::fremovexattr(tree.root(), RECORD).at("record the owner of", volume)
    }

    /// Records that the change has begun, and gives the files to `owner`. They are durable when this returns.
    fn apply(self, volume: &Path, owner: Ids) -> Result<Tree, Error> {
        let tree = Tree::open(volume)?;
        Ownership { is_done: false, ..self }.write(&tree)?;
        let (uid, gid) = (Some(Uid::from_raw(owner.0)), Some(Gid::from_raw(owner.1)));
        tree.walk(|path, entry| match (entry.stat.stx_uid, entry.stat.stx_gid) == owner {
            true => Ok(()),
            false => rustix::fs::chownat(entry, "", uid, gid, AtFlags::EMPTY_PATH)
                .at("set the owner of", &tree.shown(path)),
        })?;
        rustix::fs::syncfs(tree.root()).at("write", volume)?;
        Ok(tree)
    }

    fn write(self, tree: &Tree) -> Result<(), Error> {
        let (state, (uid, gid)) = (if self.is_done { "done" } else { "begun" }, self.previous);
        let value = format!("{state} {uid}:{gid} {}", self.revision);
        match rustix::fs::fsetxattr(tree.root(), RECORD, value.as_bytes(), XattrFlags::empty()) {
            // Without the record, each start visits all files.
            Err(Errno::OPNOTSUPP) => Ok(()),
            set => {
                set.and_then(|()| rustix::fs::fsync(tree.root())).at("record the owner of", &tree.shown(b""))
            }
        }
    }

    fn parse(value: &[u8]) -> Option<Ownership> {
        let (state, rest) = str::from_utf8(value).ok()?.split_once(' ')?;
        let (ids, revision) = rest.split_once(' ')?;
        let (uid, gid) = ids.split_once(':')?;
        // A restored archive can contain any value, and chown(2) reserves the largest id.
        let id = |text: &str| text.parse().ok().filter(|id| *id != u32::MAX);
        Some(Ownership {
            previous: (id(uid)?, id(gid)?),
            revision: revision.parse().ok()?,
            is_done: state == "done",
        })
    }
}

fn owner_of(volume: &Path) -> Result<Ids, Error> {
    let stat = rustix::fs::stat(volume).at("look at", volume)?;
    Ok((stat.st_uid, stat.st_gid))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, chown, symlink};

    use super::*;

    #[test]
    fn all_files_change_their_owner_but_not_the_targets_of_links() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir_all(volume.join("sub")).unwrap();
        fs::write(volume.join("sub/file"), "").unwrap();
        symlink(dir.path(), volume.join("link")).unwrap();
        assert!(!Ownership::is_given(&volume, (0, 0)).unwrap());
        Ownership::give(&volume, (7, 8), 2).unwrap();
        let uid = |name| volume.join(name).symlink_metadata().unwrap().uid();
        assert_eq!(["", "sub", "sub/file", "link", ".."].map(uid), [7, 7, 7, 7, 0]);
        assert!(
            Ownership::is_given(&volume, (7, 8)).unwrap() && !Ownership::is_given(&volume, (7, 9)).unwrap()
        );
        assert_eq!(Ownership::of(&volume).unwrap().unwrap().previous, (0, 0));
    }

    #[test]
    fn an_interrupted_change_is_repeated_and_keeps_the_previous_owner() {
        let dir = tempfile::tempdir().unwrap();
        Ownership { previous: (5, 6), revision: 2, is_done: false }
            .write(&Tree::open(dir.path()).unwrap())
            .unwrap();
        chown(dir.path(), Some(7), Some(8)).unwrap();
        assert!(!Ownership::is_given(dir.path(), (7, 8)).unwrap());
        Ownership::give(dir.path(), (7, 8), 2).unwrap();
        assert_eq!(
            Ownership::of(dir.path()).unwrap(),
            Some(Ownership { previous: (5, 6), revision: 2, is_done: true })
        );
    }

    #[test]
    fn a_reverted_change_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        Ownership::give(dir.path(), (0, 8), 2).unwrap();
        Ownership::of(dir.path()).unwrap().unwrap().give_back(dir.path()).unwrap();
        assert_eq!((owner_of(dir.path()).unwrap(), Ownership::of(dir.path()).unwrap()), ((0, 0), None));
    }

    proptest::proptest! {
        #[test]
        fn any_record_is_parsed_or_ignored(value in "(done|begun|.{0,3}) ?(4294967295|[0-9]{0,11}):?[0-9]{0,11} ?[0-9]{0,21}") {
            let previous = Ownership::parse(value.as_bytes()).map(|parsed| parsed.previous);
            proptest::prop_assert!(previous.is_none_or(|(uid, gid)| uid.max(gid) < u32::MAX));
        }
    }
}
