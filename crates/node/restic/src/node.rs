//! Converts between the entries of `volumes` and the nodes of restic's trees.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::{major, makedev, minor};
use volumes::{Attributes, Device, Entry, Kind, Time, Version, Xattr};

use crate::error::Error;

/// The setuid, setgid and sticky bits in Linux, and in Go's `fs.FileMode`.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
/// The start of the year 1. restic cannot parse negative years.
const MIN_SECONDS: i64 = -62_135_596_800;
const NANOSECONDS: i128 = 1_000_000_000;

pub(crate) fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Returns the node for `path` in the snapshot, without content.
pub(crate) fn from_entry(path: &Path, entry: &Entry) -> Result<Node, Error> {
    let number = |device: &Device| makedev(device.major, device.minor);
    let (kind, type_bits) = match &entry.kind {
        Kind::File => (NodeType::File, 0),
        Kind::Directory => (NodeType::Dir, 1 << 31),
        Kind::Symlink { target } => (NodeType::from_link(as_path(target)), 1 << 27),
        Kind::Fifo => (NodeType::Fifo, 1 << 25),
        Kind::CharDevice(device) => (NodeType::Chardev { device: number(device) }, 1 << 26 | 1 << 21),
        Kind::BlockDevice(device) => (NodeType::Dev { device: number(device) }, 1 << 26),
    };
    let Attributes { mode, uid, gid, mtime, xattrs } = &entry.attributes;
    let special: u32 = SPECIAL_BITS.iter().filter(|(linux, _)| mode & linux != 0).map(|(_, go)| go).sum();
    let mut meta = Metadata {
        mode: Some(mode & 0o777 | special | type_bits),
        mtime: Some(timestamp(*mtime)),
        atime: Some(timestamp(*mtime)),
        ctime: Some(timestamp(entry.version.ctime)),
        uid: Some(*uid),
        gid: Some(*gid),
        inode: entry.version.inode,
        size: if entry.kind == Kind::File { entry.version.size } else { 0 },
        links: entry.links.into(),
        ..Metadata::default()
    };
    for (index, Xattr { name, value }) in xattrs.iter().enumerate() {
        // rustic does not export the type of attributes.
        let named =
            serde_json::from_value(serde_json::json!({ "name": str::from_utf8(name).ok(), "value": null }));
        let invalid =
            |_| Error::Files(format!("{path:?} has an attribute whose name is not UTF-8; remove it"));
        meta.extended_attributes.push(named.map_err(invalid)?);
        meta.extended_attributes[index].value = Some(value.clone());
    }
    Ok(Node::new_node(path.file_name().unwrap_or_default(), kind, meta))
}

/// Returns the entry for `path` in the folder; `None` for a socket.
pub(crate) fn to_entry(path: &Path, node: &Node) -> Option<Entry> {
    let split = |device| Device { major: major(device), minor: minor(device) };
    let kind = match node.node_type {
        NodeType::File => Kind::File,
        NodeType::Dir => Kind::Directory,
        NodeType::Symlink { .. } => {
            Kind::Symlink { target: node.node_type.to_link().as_os_str().as_bytes().into() }
        }
        NodeType::Fifo => Kind::Fifo,
        NodeType::Chardev { device } => Kind::CharDevice(split(device)),
        NodeType::Dev { device } => Kind::BlockDevice(split(device)),
        NodeType::Socket => return None,
    };
    let (meta, mode) = (&node.meta, node.meta.mode.unwrap_or(0));
    let special: u32 = SPECIAL_BITS.iter().filter(|(_, go)| mode & go != 0).map(|(linux, _)| linux).sum();
    let xattrs = meta.extended_attributes.iter();
    let xattrs =
        xattrs.map(|it| Xattr { name: it.name.clone().into(), value: it.value.clone().unwrap_or_default() });
    Some(Entry {
        path: path.as_os_str().as_bytes().into(),
        kind,
        attributes: Attributes {
            mode: mode & 0o777 | special,
            uid: meta.uid.unwrap_or(0),
            gid: meta.gid.unwrap_or(0),
            mtime: time(meta.mtime),
            xattrs: xattrs.collect(),
        },
        links: meta.links as u32,
        version: version(node),
        allocated_bytes: 0,
        is_settled: false,
    })
}

pub(crate) fn version(node: &Node) -> Version {
    Version { inode: node.meta.inode, size: node.meta.size, ctime: time(node.meta.ctime) }
}

fn timestamp(time: Time) -> Timestamp {
    Timestamp::new(time.seconds.max(MIN_SECONDS), time.nanoseconds as i32).unwrap_or(Timestamp::MAX)
}

fn time(timestamp: Option<Timestamp>) -> Time {
    let total = timestamp.unwrap_or_default().as_nanosecond();
    Time { seconds: total.div_euclid(NANOSECONDS) as i64, nanoseconds: total.rem_euclid(NANOSECONDS) as u32 }
}
