//! Conversions between the messages of two nodes and the types of the crate `volumes`.

use bytes::Bytes;
use proto::v1::{
    self, read_blocks_request as request, volume_entry as entry,
    volume_pieces::{self as pieces, piece},
};
use volumes::{
    Attributes, BlockHash, Content, Device, Entry, Error, Kind, Piece, Time, Version, Wanted, Xattr,
};

const HASH_BYTES: usize = 32;

fn incomplete(what: &str) -> Error {
    Error::source(format!("the other node sent a message without {what}; run the same version of wharf"))
}

fn time_to_wire(time: Time) -> v1::FileTime {
    v1::FileTime { seconds: time.seconds, nanoseconds: time.nanoseconds }
}

fn time_from_wire(wire: Option<v1::FileTime>) -> Result<Time, Error> {
    let wire = wire.ok_or_else(|| incomplete("a time"))?;
    Ok(Time { seconds: wire.seconds, nanoseconds: wire.nanoseconds })
}

fn version_to_wire(version: Version) -> v1::FileVersion {
    let Version { inode, size, ctime } = version;
    v1::FileVersion { inode, size, ctime: Some(time_to_wire(ctime)) }
}

fn version_from_wire(wire: Option<v1::FileVersion>) -> Result<Version, Error> {
    let wire = wire.ok_or_else(|| incomplete("a version"))?;
    Ok(Version { inode: wire.inode, size: wire.size, ctime: time_from_wire(wire.ctime)? })
}

pub(super) fn entry_to_wire(from: Entry) -> v1::VolumeEntry {
    let device = |device: Device| entry::Device { major: device.major, minor: device.minor };
    let kind = match from.kind {
        Kind::File => entry::Kind::File(entry::File {}),
        Kind::Directory => entry::Kind::Directory(entry::Directory {}),
        Kind::Symlink { target } => entry::Kind::Symlink(target.into()),
        Kind::Fifo => entry::Kind::Fifo(entry::Fifo {}),
        Kind::CharDevice(of) => entry::Kind::CharDevice(device(of)),
        Kind::BlockDevice(of) => entry::Kind::BlockDevice(device(of)),
    };
    let Attributes { mode, uid, gid, mtime, xattrs } = from.attributes;
    let xattr = |xattr: Xattr| entry::Xattr { name: xattr.name.into(), value: xattr.value.into() };
    v1::VolumeEntry {
        path: from.path.into(),
        kind: Some(kind),
        mode,
        uid,
        gid,
        mtime: Some(time_to_wire(mtime)),
        xattrs: xattrs.into_iter().map(xattr).collect(),
        links: from.links,
        version: Some(version_to_wire(from.version)),
        is_settled: from.is_settled,
        allocated_bytes: from.allocated_bytes,
    }
}

pub(super) fn entries_from_wire(batch: v1::VolumeEntries) -> Result<Vec<Entry>, Error> {
    batch.entries.into_iter().map(entry_from_wire).collect()
}

fn entry_from_wire(wire: v1::VolumeEntry) -> Result<Entry, Error> {
    let device = |device: entry::Device| Device { major: device.major, minor: device.minor };
    let kind = match wire.kind.ok_or_else(|| incomplete("a known type of file"))? {
        entry::Kind::File(_) => Kind::File,
        entry::Kind::Directory(_) => Kind::Directory,
        entry::Kind::Symlink(target) => Kind::Symlink { target: target.into() },
        entry::Kind::Fifo(_) => Kind::Fifo,
        entry::Kind::CharDevice(of) => Kind::CharDevice(device(of)),
        entry::Kind::BlockDevice(of) => Kind::BlockDevice(device(of)),
    };
    let xattr = |xattr: entry::Xattr| Xattr { name: xattr.name.into(), value: xattr.value.into() };
    let attributes = Attributes {
        mode: wire.mode,
        uid: wire.uid,
        gid: wire.gid,
        mtime: time_from_wire(wire.mtime)?,
        xattrs: wire.xattrs.into_iter().map(xattr).collect(),
    };
    Ok(Entry {
        path: wire.path.into(),
        kind,
        attributes,
        links: wire.links,
        version: version_from_wire(wire.version)?,
        allocated_bytes: wire.allocated_bytes,
        is_settled: wire.is_settled,
    })
}

pub(super) fn wanted_to_wire(wanted: &Wanted) -> request::Wanted {
    request::Wanted {
        path: Bytes::copy_from_slice(&wanted.path),
        version: Some(version_to_wire(wanted.version)),
        offset: wanted.offset,
        length: wanted.length,
        hashes: wanted.hashes.iter().flat_map(|hash| hash.0).collect(),
    }
}

pub(super) fn wanted_from_wire(wire: request::Wanted) -> Result<Wanted, Error> {
    let (hashes, rest) = wire.hashes.as_chunks::<HASH_BYTES>();
    if !rest.is_empty() {
        return Err(incomplete("complete hashes"));
    }
    Ok(Wanted {
        path: wire.path.to_vec(),
        version: version_from_wire(wire.version)?,
        offset: wire.offset,
        length: wire.length,
        hashes: hashes.iter().map(|hash| BlockHash(*hash)).collect(),
    })
}

pub(super) fn piece_to_wire(from: Piece) -> pieces::Piece {
    let content = match from.content {
        Content::Data(data) => piece::Content::Data(data.into()),
        Content::Hole(bytes) => piece::Content::Hole(bytes),
        Content::Changed => piece::Content::Changed(pieces::Changed {}),
    };
    pieces::Piece { wanted: from.wanted, offset: from.offset, content: Some(content) }
}

pub(super) fn pieces_from_wire(batch: v1::VolumePieces) -> Result<Vec<Piece>, Error> {
    let piece = |wire: pieces::Piece| {
        let content = match wire.content.ok_or_else(|| incomplete("content"))? {
            piece::Content::Data(data) => Content::Data(data.into()),
            piece::Content::Hole(bytes) => Content::Hole(bytes),
            piece::Content::Changed(_) => Content::Changed,
        };
        Ok(Piece { wanted: wire.wanted, offset: wire.offset, content })
    };
    batch.pieces.into_iter().map(piece).collect()
}
