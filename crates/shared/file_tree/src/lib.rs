//! Lists and removes directories whose content containers control. All functions take open directories.

#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
pub mod removal;

use std::os::fd::AsFd;

use rustix::fs::{Dir, Mode, OFlags};
use rustix::io::Errno;

/// Returns the names in a directory, sorted. A name is returned once, even if its file was replaced meanwhile.
pub fn names(directory: impl AsFd) -> Result<Vec<Vec<u8>>, Errno> {
    let opened = rustix::fs::openat(directory, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut names = Vec::new();
    for entry in Dir::new(opened)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(name.to_vec());
        }
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}
