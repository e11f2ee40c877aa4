//! Checks of entries and paths that come from another node or from an archive.

use volume_archive::entry::Entry;

use crate::error::Error;

/// Refuses values from another node that have a special meaning in system calls.
pub(crate) fn check_entry(entry: &Entry) -> Result<(), Error> {
    let unexpected = |what| Err(Error::unexpected(what, &entry.path));
    check_path(&entry.path)?;
    // chown(2) leaves an owner unchanged if it is -1.
    if [entry.attributes.uid, entry.attributes.gid].contains(&u32::MAX) {
        return unexpected("its owner or group is out of range");
    }
    // utimensat(2) gives larger numbers a special meaning.
    if entry.attributes.mtime.nanoseconds >= 1_000_000_000 {
        return unexpected("its modification time is out of range");
    }
    if entry.path.is_empty() && !entry.is_directory() {
        return unexpected("the root of a volume must be a directory");
    }
    Ok(())
}

/// Refuses paths that do not consist of plain names. The kernel also refuses to leave the volume; this check gives a
/// clear error, and protects the system calls that take a single name.
pub(crate) fn check_path(path: &[u8]) -> Result<(), Error> {
    let is_plain = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
    if path.is_empty() || path.split(|byte| *byte == b'/').all(is_plain) {
        return Ok(());
    }
    Err(Error::unexpected("its path must be relative, without `.`, `..` and null bytes", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_plain_names_are_accepted() {
        for path in ["", "a", "a/b", "a/..b/c..", "...", "a b/\n"] {
            assert!(check_path(path.as_bytes()).is_ok(), "{path:?}");
        }
        for path in ["/", "/a", "a/", "a//b", ".", "./a", "..", "a/../b", "a\0b"] {
            assert!(check_path(path.as_bytes()).is_err(), "{path:?}");
        }
    }
}
