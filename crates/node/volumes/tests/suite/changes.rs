//! Random trees with random changes, between passes and during them, always end equal.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt, chown, lchown, symlink};
use std::path::Path;
use std::sync::Mutex;

use proptest::prelude::*;
use rustix::fs::{CWD, FallocateFlags, FileType, Mode, XattrFlags};
use volumes::{Copying, Error, LocalVolume, Writers};

use crate::snapshot;
use crate::sources::{Disturbed, Impatient, directories};

#[derive(Clone, Debug)]
enum Change {
    Write { path: &'static str, offset: u32, length: u32, byte: u8 },
    Resize { path: &'static str, size: u32 },
    Punch { path: &'static str, offset: u32, length: u32 },
    Directory(&'static str),
    Remove(&'static str),
    Rename(&'static str, &'static str),
    HardLink(&'static str, &'static str),
    Symlink(&'static str, &'static str),
    Node(&'static str, bool),
    Mode(&'static str, u32),
    Owner(&'static str, u32),
    Xattr(&'static str, u8),
    Time(&'static str, i64),
}

/// Few paths, so that changes often meet.
fn path() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["a", "b", "c", "d", "e", "d/a", "d/b", "e/a", "d/e", "d/e/a", "\u{fffd}\n"])
}

fn folder() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["a", "d", "e", "d/e"])
}

fn change() -> impl Strategy<Value = Change> {
    let size = || prop_oneof![0..5000_u32, 100_000..300_000_u32];
    prop_oneof![
        5 => (path(), size(), size(), any::<u8>())
            .prop_map(|(path, offset, length, byte)| Change::Write { path, offset, length, byte }),
        1 => (path(), size()).prop_map(|(path, size)| Change::Resize { path, size }),
        1 => (path(), size(), size())
            .prop_map(|(path, offset, length)| Change::Punch { path, offset, length }),
        2 => folder().prop_map(Change::Directory),
        2 => path().prop_map(Change::Remove),
        3 => (path(), path()).prop_map(|(from, to)| Change::Rename(from, to)),
        3 => (path(), path()).prop_map(|(from, to)| Change::HardLink(from, to)),
        1 => (path(), path()).prop_map(|(text, at)| Change::Symlink(text, at)),
        1 => (path(), any::<bool>()).prop_map(|(path, is_fifo)| Change::Node(path, is_fifo)),
        1 => (path(), prop::sample::select(vec![0, 0o400, 0o644, 0o1777, 0o4755, 0o2711]))
            .prop_map(|(path, mode)| Change::Mode(path, mode)),
        1 => (path(), 0..3_u32).prop_map(|(path, owner)| Change::Owner(path, owner)),
        1 => (path(), 0..6_u8).prop_map(|(path, value)| Change::Xattr(path, value)),
        1 => (path(), -5..5_i64).prop_map(|(path, time)| Change::Time(path, time)),
    ]
}

/// Applies a change if it is possible in the current tree.
fn apply(root: &Path, change: &Change) -> io::Result<()> {
    let at = |path: &str| root.join(path);
    // A fifo would block, and a link could lead out of the tree.
    let file = |path: &str| match fs::symlink_metadata(at(path)) {
        Ok(stat) if !stat.is_file() => Err(io::ErrorKind::InvalidInput.into()),
        _ => File::options().write(true).create(true).truncate(false).open(at(path)),
    };
    match change {
        Change::Write { path, offset, length, byte } => {
            file(path)?.write_all_at(&vec![*byte; *length as usize], (*offset).into())
        }
        Change::Resize { path, size } => file(path)?.set_len((*size).into()),
        Change::Punch { path, offset, length } => {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(file(path)?, flags, (*offset).into(), (*length).into())?)
        }
        Change::Directory(path) => fs::create_dir(at(path)),
        Change::Remove(path) => match fs::remove_file(at(path)) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => fs::remove_dir_all(at(path)),
            done => done,
        },
        Change::Rename(from, to) => fs::rename(at(from), at(to)),
        Change::HardLink(from, to) => fs::hard_link(at(from), at(to)),
        Change::Symlink(text, path) => symlink(text, at(path)),
        Change::Node(path, is_fifo) => {
            let (kind, device) = match is_fifo {
                true => (FileType::Fifo, 0),
                false => (FileType::CharacterDevice, rustix::fs::makedev(1, 3)),
            };
            Ok(rustix::fs::mknodat(CWD, at(path), kind, Mode::from_raw_mode(0o640), device)?)
        }
        Change::Mode(path, mode) if !at(path).is_symlink() => {
            fs::set_permissions(at(path), Permissions::from_mode(*mode))
        }
        Change::Mode(path, _) => lchown(at(path), Some(7), None),
        Change::Owner(path, owner) if at(path).is_symlink() => lchown(at(path), Some(*owner), None),
        Change::Owner(path, owner) => chown(at(path), Some(*owner), Some(owner + 1)),
        Change::Xattr(path, value) => set_xattr(&at(path), *value),
        Change::Time(path, seconds) => {
            let time = rustix::fs::Timespec { tv_sec: *seconds, tv_nsec: 7 };
            let times = rustix::fs::Timestamps { last_access: time, last_modification: time };
            let flags = rustix::fs::AtFlags::SYMLINK_NOFOLLOW;
            Ok(rustix::fs::utimensat(CWD, at(path), &times, flags)?)
        }
    }
}

fn set_xattr(path: &Path, value: u8) -> io::Result<()> {
    // Version 2, entry by entry: the owner, user 3, the group, the mask, and others (linux/posix_acl_xattr.h).
    let acl = |tag: u8, permissions: u8, id: [u8; 4]| [&[tag, 0, permissions, 0][..], &id].concat();
    let none = [0xff; 4];
    let entries =
        [acl(1, 7, none), acl(2, 6, [3, 0, 0, 0]), acl(4, 5, none), acl(16, 7, none), acl(32, 0, none)];
    let acl = [&[2, 0, 0, 0][..], &entries.concat()].concat();
    // Revision 2, one capability: CAP_NET_BIND_SERVICE (linux/capability.h).
    let capability = [&[1, 0, 0, 2, 0, 4][..], &[0; 14]].concat();
    let (name, value) = match value {
        0 => return Ok(rustix::fs::lremovexattr(path, "user.one")?),
        1 => return Ok(rustix::fs::lremovexattr(path, "system.posix_acl_default")?),
        2 => ("system.posix_acl_access", acl),
        3 => ("system.posix_acl_default", acl),
        4 => ("security.capability", capability),
        _ => ("user.one", vec![0, b'\n', 0xff]),
    };
    Ok(rustix::fs::lsetxattr(path, name, &value, XattrFlags::empty())?)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_history_ends_equal(
        rounds in prop::collection::vec(
            (prop::collection::vec(change(), 0..30), prop::collection::vec(change(), 0..10), 1..9), 1..5,
        ),
        restarts in any::<bool>(),
    ) {
        let (_dir, source, target) = directories();
        fs::create_dir_all(source.join("d/e")).unwrap();
        let impatient = Impatient(LocalVolume::open(&source).unwrap());
        let mut copying = Copying::new(&target).unwrap();
        for (before, during, steps) in &rounds {
            // Many changes are impossible in the current tree, which is intended.
            before.iter().for_each(|change| drop(apply(&source, change)));
            let mut during = during.iter();
            let mut left = *steps;
            let disturb = |_| {
                during.by_ref().take(4).for_each(|change| drop(apply(&source, change)));
                left -= 1;
                if left == 0 { Err(Error::source("the connection was lost")) } else { Ok(()) }
            };
            let disturbed = Disturbed { source: &impatient, disturb: Mutex::new(disturb) };
            let passed = copying.pass(&disturbed, Writers::Running);
            prop_assert!(matches!(passed, Ok(_) | Err(Error::Source(_))), "{:?}", passed);
            if restarts {
                copying = Copying::new(&target).unwrap();
            }
        }
        copying.pass(&impatient, Writers::Stopped).unwrap();
        snapshot::assert_equal(&source, &target);
        let again = copying.pass(&impatient, Writers::Stopped).unwrap();
        prop_assert_eq!(again.bytes_sent, 0);
    }
}

/// The target remembers the hashes of its blocks, and a source can return to the content of an outdated one.
#[test]
fn a_file_that_returns_to_earlier_content_is_copied() {
    let write = |path, byte| Change::Write { path, offset: 0, length: 300_000, byte };
    let hole = || Change::Punch { path: "a", offset: 1_000, length: 290_000 };
    let cut = || Change::Resize { path: "a", size: 200_000 };
    let link = || vec![write("b", 2), Change::Remove("a"), Change::HardLink("b", "a"), write("a", 1)];
    for detour in [vec![write("a", 2)], vec![hole()], vec![cut()], vec![Change::Remove("a")], link()] {
        let (_dir, source, target) = directories();
        let (directory, mut copying) = (LocalVolume::open(&source).unwrap(), Copying::new(&target).unwrap());
        for changes in [vec![write("a", 1), write("b", 2)], vec![], detour, vec![write("a", 1)]] {
            changes.iter().for_each(|change| apply(&source, change).unwrap());
            copying.pass(&directory, Writers::Stopped).unwrap();
            snapshot::assert_equal(&source, &target);
        }
    }
}
