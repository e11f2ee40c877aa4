//! Reads the extended attributes that belong to the data of a volume.

use rustix::io::Errno;

use crate::entry::Xattr;

/// The kernel's limit for a value, and for the list of names (xattr(7)).
const MAX_XATTR_BYTES: usize = 64 << 10;
/// The limit for all extended attributes of one entry. ext4 allows far less by default; XFS has no limit.
const MAX_XATTRS_BYTES: usize = 1 << 20;

/// Whether an extended attribute belongs to the data. Others, such as the labels of SELinux, belong to the host.
fn is_copied(name: &[u8]) -> bool {
    const OTHERS: [&[u8]; 3] =
        [b"security.capability", b"system.posix_acl_access", b"system.posix_acl_default"];
    name.starts_with(b"user.") || name.starts_with(b"trusted.") || OTHERS.contains(&name)
}

pub fn read(path: &str) -> Result<Vec<Xattr>, Errno> {
    let list = match read_growing(|buffer| rustix::fs::listxattr(path, buffer)) {
        // The file system has no extended attributes.
        Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        list => list?,
    };
    let mut xattrs = Vec::new();
    let mut total = 0;
    for name in list.split(|byte| *byte == 0).filter(|name| is_copied(name)) {
        let value = match read_growing(|buffer| rustix::fs::getxattr(path, name, buffer)) {
            // The attribute was removed after it was listed.
            Err(Errno::NODATA) => continue,
            value => value?,
        };
        total += name.len() + value.len();
        if total > MAX_XATTRS_BYTES {
            return Err(Errno::TOOBIG);
        }
        xattrs.push(Xattr { name: name.to_vec(), value });
    }
    xattrs.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    Ok(xattrs)
}

/// Reads with a small buffer, and with the largest useful one if that is not enough.
fn read_growing(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let mut small = [0; 256];
    match read(&mut small) {
        Err(Errno::RANGE) => {}
        length => return Ok(small[..length?].to_vec()),
    }
    let mut large = vec![0; MAX_XATTR_BYTES];
    let length = read(&mut large)?;
    large.truncate(length);
    Ok(large)
}
