//! Passes over directories that are at rest.

use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::sync::Mutex;

use volumes::{BLOCK_BYTES, Copying, Entry, Error, LocalVolume, Piece, Source, Wanted, Writers};

use crate::snapshot;
use crate::sources::{Disturbed, Impatient, Moment, directories};

#[test]
fn only_blocks_that_changed_are_sent() {
    let (_dir, source, target) = directories();
    let file = source.join("table");
    fs::write(&file, vec![1; 10 * BLOCK_BYTES as usize + 7]).unwrap();
    for number in 0..1000 {
        fs::write(source.join(format!("small-{number}")), format!("text {number}")).unwrap();
    }
    let directory = Impatient(LocalVolume::open(&source).unwrap());
    let mut copying = Copying::new(&target).unwrap();
    let first = copying.pass(&directory, Writers::Running).unwrap();
    assert_eq!((first.entries, first.changed), (1002, 1002));
    let second = copying.pass(&directory, Writers::Running).unwrap();
    assert_eq!((second.changed, second.bytes_sent, second.bytes_compared), (0, 0, 0));

    File::options().write(true).open(&file).unwrap().write_all_at(b"new", 5 * BLOCK_BYTES).unwrap();
    let third = copying.pass(&directory, Writers::Running).unwrap();
    assert_eq!((third.changed, third.bytes_sent), (1, BLOCK_BYTES));
    // After a restart, all blocks are compared, and none is sent.
    let restarted = Copying::new(&target).unwrap().pass(&directory, Writers::Stopped).unwrap();
    assert_eq!((restarted.changed, restarted.bytes_sent), (1002, 0));
    assert_eq!(restarted.bytes_compared, first.bytes_compared);
    snapshot::assert_equal(&source, &target);
}

#[test]
fn holes_stay_holes_and_new_holes_free_space() {
    let (_dir, source, target) = directories();
    let path = source.join("sparse");
    let file = File::create(&path).unwrap();
    file.set_len(10 << 30).unwrap();
    file.write_all_at(&[1; 4096], 3 << 30).unwrap();
    file.write_all_at(&[1; 1 << 20], 5 << 30).unwrap();
    let directory = Impatient(LocalVolume::open(&source).unwrap());
    let mut copying = Copying::new(&target).unwrap();
    let first = copying.pass(&directory, Writers::Running).unwrap();
    assert_eq!(first.bytes_sent, 4096 + (1 << 20));
    let blocks = |path: &PathBuf| fs::metadata(path).unwrap().blocks();
    let copy = target.join("sparse");
    assert_eq!(fs::metadata(&copy).unwrap().len(), 10 << 30);
    assert!(blocks(&copy) <= blocks(&path), "{} blocks", blocks(&copy));
    let flags = rustix::fs::FallocateFlags::PUNCH_HOLE | rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&file, flags, 5 << 30, 1 << 20).unwrap();
    let second = copying.pass(&directory, Writers::Stopped).unwrap();
    assert_eq!(second.bytes_sent, 0);
    assert!(blocks(&copy) <= 16, "{} blocks", blocks(&copy));
}

#[test]
fn unusual_names_and_types_are_copied_and_sockets_are_not() {
    let (_dir, source, target) = directories();
    let name: Vec<u8> = (1..=255).filter(|byte| *byte != b'/').collect();
    fs::write(source.join(std::ffi::OsStr::from_bytes(&name)), "text").unwrap();
    fs::create_dir(source.join("closed")).unwrap();
    fs::write(source.join("closed/file"), "text").unwrap();
    fs::set_permissions(source.join("closed"), fs::Permissions::from_mode(0o0)).unwrap();
    symlink("/nowhere", source.join("link")).unwrap();
    fs::hard_link(source.join("link"), source.join("link-2")).unwrap();
    let _listener = UnixListener::bind(source.join("socket")).unwrap();
    Copying::new(&target).unwrap().pass(&LocalVolume::open(&source).unwrap(), Writers::Stopped).unwrap();
    snapshot::assert_equal(&source, &target);
    assert!(!target.join("socket").exists());
}

#[test]
fn separated_hard_links_become_separate_files() {
    let (_dir, source, target) = directories();
    let [one, two, three] = ["one", "two", "three"].map(|name| source.join(name));
    fs::write(&one, "old").unwrap();
    fs::hard_link(&one, &two).unwrap();
    fs::hard_link(&one, &three).unwrap();
    let directory = Impatient(LocalVolume::open(&source).unwrap());
    let mut copying = Copying::new(&target).unwrap();
    copying.pass(&directory, Writers::Running).unwrap();
    snapshot::assert_equal(&source, &target);
    fs::remove_file(&two).unwrap();
    fs::write(&two, "new").unwrap();
    copying.pass(&directory, Writers::Stopped).unwrap();
    snapshot::assert_equal(&source, &target);
}

/// The file has the same version all the time, because only its directory is renamed.
#[test]
fn files_that_were_out_of_reach_during_a_pass_are_copied_by_the_next() {
    let (_dir, source, target) = directories();
    let [there, away] = ["there", "away"].map(|name| source.join(name));
    fs::create_dir(&there).unwrap();
    fs::write(there.join("table"), "text").unwrap();
    let directory = Impatient(LocalVolume::open(&source).unwrap());
    let disturb = |moment| match moment {
        Moment::Listed => fs::rename(&there, &away).map_err(Error::source),
        Moment::Sent => fs::rename(&away, &there).map_err(Error::source),
    };
    let disturbed = Disturbed { source: &directory, disturb: Mutex::new(disturb) };
    let mut copying = Copying::new(&target).unwrap();
    assert_eq!(copying.pass(&disturbed, Writers::Running).unwrap().bytes_sent, 0);
    copying.pass(&directory, Writers::Stopped).unwrap();
    snapshot::assert_equal(&source, &target);
}

#[test]
fn interrupted_passes_continue_from_what_was_copied() {
    let (_dir, source, target) = directories();
    // 32 requests of 512 blocks, of which at most five are answered: one for each thread, and another one.
    let file = File::create(source.join("table")).unwrap();
    for request in 0..32 {
        file.write_all_at(&[1; 4096], request * 512 * BLOCK_BYTES).unwrap();
    }
    let directory = Impatient(LocalVolume::open(&source).unwrap());
    let mut copying = Copying::new(&target).unwrap();
    let mut sent = 0;
    let disturb = |moment| {
        sent += u32::from(moment == Moment::Sent);
        if sent < 2 { Ok(()) } else { Err(Error::source("the connection was lost")) }
    };
    let disturbed = Disturbed { source: &directory, disturb: Mutex::new(disturb) };
    assert!(matches!(copying.pass(&disturbed, Writers::Running), Err(Error::Source(_))));
    let rest = copying.pass(&directory, Writers::Running).unwrap();
    // The last block in the target was not complete, so it is sent again.
    assert!((27 * 4096..=31 * 4096).contains(&rest.bytes_sent), "{rest:?}");
    snapshot::assert_equal(&source, &target);
}

#[test]
fn the_final_pass_fails_if_a_program_still_writes() {
    let (_dir, source, target) = directories();
    let file = source.join("table");
    fs::write(&file, "text").unwrap();
    let directory = LocalVolume::open(&source).unwrap();
    let mut copying = Copying::new(&target).unwrap();
    let disturb = |_| {
        fs::write(&file, "more").unwrap();
        Ok(())
    };
    let disturbed = Disturbed { source: &directory, disturb: Mutex::new(disturb) };
    copying.pass(&disturbed, Writers::Running).unwrap();
    let error = copying.pass(&disturbed, Writers::Stopped).unwrap_err();
    assert!(matches!(&error, Error::StillChanging { path } if path.ends_with("table")), "{error}");
    copying.pass(&directory, Writers::Stopped).unwrap();
    snapshot::assert_equal(&source, &target);
}

/// Changes what another node sends.
struct Dishonest<'a> {
    source: &'a LocalVolume,
    change: fn(&mut Vec<Entry>),
}

impl Source for Dishonest<'_> {
    fn list(
        &self,
        writers: Writers,
        receive: &mut dyn FnMut(Vec<Entry>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.source.list(writers, &mut |mut batch| {
            (self.change)(&mut batch);
            receive(batch)
        })
    }

    fn read(
        &self,
        wanted: &[Wanted],
        receive: &mut dyn FnMut(Vec<Piece>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.source.read(wanted, receive)
    }
}

#[test]
fn another_node_cannot_reach_files_outside_of_the_target() {
    let (dir, source, target) = directories();
    fs::write(source.join("file"), "text").unwrap();
    fs::write(target.join("kept"), "text").unwrap();
    symlink(dir.path(), target.join("link")).unwrap();
    let directory = LocalVolume::open(&source).unwrap();
    let changes: [fn(&mut Vec<Entry>); 5] = [
        |batch| batch[1].path = b"../escaped".to_vec(),
        |batch| batch[1].path = b"/tmp/escaped".to_vec(),
        |batch| batch[1].path = b"link/escaped".to_vec(),
        |batch| batch[1].attributes.uid = u32::MAX,
        Vec::clear,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let dishonest = Dishonest { source: &directory, change };
        let error = Copying::new(&target).unwrap().pass(&dishonest, Writers::Running).unwrap_err();
        assert!(!dir.path().join("escaped").exists(), "{number}: {error}");
        assert_eq!(target.join("kept").exists(), number != 2, "{number}: {error}");
        fs::write(target.join("kept"), "text").unwrap();
    }
}
