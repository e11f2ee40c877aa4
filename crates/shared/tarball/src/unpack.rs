//! Unpacks the entries of the archives that `wharf cp` transfers, in a container or on the user's host.

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::time::UNIX_EPOCH;

use tar::Entry;

/// Unpacks an entry inside `folder`. Returns false if it is skipped because its path has `..`.
///
/// A file gets its name only when it is complete, so a broken transfer or a full disk leaves the previous one intact.
pub fn unpack_entry(entry: &mut Entry<'_, impl Read>, folder: &Path) -> io::Result<bool> {
    let (folder, path) = (folder.canonicalize()?, entry.path()?.into_owned());
    let parent = path.parent().and_then(|parent| folder.join(parent).canonicalize().ok());
    let is_file = entry.header().entry_type().is_file();
    let (Some(parent), Some(name)) =
        (parent.filter(|it| is_file && it.starts_with(&folder)), path.file_name())
    else {
        return entry.unpack_in(folder);
    };
    // Containers that share a volume can have the same process IDs.
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    let draft = parent.join(format!(".wharf-cp-{}-{now}", std::process::id()));
    let placed = entry.unpack(&draft).and_then(|_| replace(&draft, &parent.join(name)));
    placed.map(|()| true).map_err(|error| {
        // The draft does not exist if it could not be created.
        let _missing = fs::remove_file(&draft);
        // The outer errors of the crate `tar` only name the draft.
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        io::Error::new(error.kind(), format!("{}: {}", path.display(), causes.last().unwrap_or(&error)))
    })
}

fn replace(draft: &Path, path: &Path) -> io::Result<()> {
    match fs::rename(draft, path) {
        // A file that is mounted by itself can only get new content.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            io::copy(&mut fs::File::open(draft)?, &mut fs::File::create(path)?)?;
            fs::remove_file(draft)
        }
        other => other,
    }
}
