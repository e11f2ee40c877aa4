//! Creation and removal of the directories of volumes.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use volumes::{CopyName, CopyStage, Error, Limit, Owner, VolumeStore};

use crate::sources::wait_until;

const OWNER: Owner = Owner { uid: 70, gid: 71, mode: 0o2750 };

fn name(text: &str) -> CopyName {
    text.parse().unwrap()
}

fn open(dir: &Path) -> VolumeStore {
    VolumeStore::open(&dir.join("volumes"), &dir.join("marks")).unwrap()
}

#[test]
fn an_existing_directory_is_not_changed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let db = name("shop.db-data.1.0000000000abc");
    assert!(!store.exists(&db).unwrap());
    let path = store.create(&db, OWNER).unwrap();
    assert_eq!(path, dir.path().join("volumes/shop.db-data.1.0000000000abc"));
    let owner = || fs::metadata(&path).map(|stat| (stat.uid(), stat.gid(), stat.mode() & 0o7777)).unwrap();
    assert_eq!(owner(), (70, 71, 0o2750));
    fs::write(path.join("table"), vec![1; 100_000]).unwrap();
    chown(&path, Some(999), None).unwrap();
    open(dir.path()).create(&db, OWNER).unwrap();
    assert_eq!(owner().0, 999);
    assert!(path.join("table").exists() && store.exists(&db).unwrap());
}

#[test]
fn missing_data_is_never_replaced_by_an_empty_directory() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (db, other) = (name("db.1"), name("other.1"));
    store.create(&db, OWNER).unwrap();
    // An unmounted disk leaves an empty directory.
    let [root, unmounted] = ["volumes", "unmounted"].map(|name| dir.path().join(name));
    fs::rename(&root, &unmounted).unwrap();
    let store = open(dir.path());
    for outcome in [store.create(&db, OWNER).map(drop), store.exists(&db).map(drop), store.remove(&db)] {
        let error = outcome.unwrap_err();
        assert!(error.to_string().ends_with("is its disk mounted?"), "{error}");
    }
    assert!(matches!(store.create(&other, OWNER), Err(Error::AllMissing { .. })));
    assert!(store.list().unwrap().iter().all(|listed| listed.is_missing && listed.name == db));
    fs::remove_dir_all(&root).unwrap();
    fs::rename(&unmounted, &root).unwrap();
    assert!(store.exists(&db).unwrap());
    store.create(&other, OWNER).unwrap();

    // An administrator accepts that the data is lost.
    fs::remove_dir(store.path(&db)).unwrap();
    fs::remove_file(dir.path().join("marks/db.1")).unwrap();
    store.create(&db, OWNER).unwrap();
    assert_eq!(store.list().unwrap().len(), 2);
}

#[test]
fn removals_continue_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let [first, second, third] = ["a.1", "a.2", "a.3"].map(name);
    for name in [&first, &second, &third] {
        let path = store.create(name, OWNER).unwrap();
        fs::create_dir_all(path.join("some/more")).unwrap();
        fs::write(path.join("some/file"), "text").unwrap();
    }
    store.remove(&first).unwrap();
    store.remove(&first).unwrap();
    assert!(!store.exists(&first).unwrap() && !store.path(&first).exists());
    // Crashes after the first step of a removal, and after the second.
    for name in [&second, &third] {
        fs::write(dir.path().join("marks").join(name.as_str()), "removing\n").unwrap();
    }
    fs::create_dir(dir.path().join("volumes/.removed")).unwrap();
    fs::rename(store.path(&third), dir.path().join("volumes/.removed/77")).unwrap();
    std::mem::forget(store.create_temporary().unwrap());
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.list().unwrap(), []);
    let is_empty = |name| fs::read_dir(dir.path().join(name)).unwrap().next().is_none();
    wait_until("the leftovers to be deleted", || is_empty("volumes") && is_empty("marks"));
    store.create(&second, OWNER).unwrap();
    assert!(fs::read_dir(store.path(&second)).unwrap().next().is_none());
}

#[test]
fn only_partial_copies_are_cleared_and_only_complete_ones_are_used() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let db = name("db.1");
    let file = store.create_partial(&db).unwrap().join("table");
    let is_partial = || open(dir.path()).list().unwrap()[0].is_partial;
    let survives_clearing = || {
        fs::write(&file, "rows").unwrap();
        store.clear_partial(&db).unwrap();
        file.exists()
    };
    // A prepared successor creates the same directory.
    store.create(&db, OWNER).unwrap();
    assert!(is_partial() && !survives_clearing());
    assert!(matches!(store.set_stage(&db, CopyStage::Used), Err(Error::Partial { .. })));
    store.set_stage(&db, CopyStage::Complete).unwrap();
    assert!(!is_partial() && survives_clearing());
    store.set_stage(&db, CopyStage::Used).unwrap();
    store.create_partial(&db).unwrap();
    assert!(matches!(store.set_stage(&db, CopyStage::Partial), Err(Error::Used { .. })));
    assert!(!is_partial() && survives_clearing());
    // Files without a mark are somebody's data as well.
    fs::remove_file(dir.path().join("marks/db.1")).unwrap();
    store.create_partial(&db).unwrap();
    assert!(!is_partial() && survives_clearing());
}

#[test]
fn names_cannot_leave_the_store() {
    for text in ["", ".", "..", ".new", "a/b", "/a", "a b", "ä", &"x".repeat(256)] {
        assert!(text.parse::<CopyName>().is_err(), "{text:?}");
    }
}

/// Without project quotas, the reason has to help. With them, `quota.rs` checks the limits themselves.
#[test]
fn a_limit_is_enforced_or_refused_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let db = name("db.1");
    assert!(store.limit(&db, Some(1 << 20)).is_err());
    store.create(&db, OWNER).unwrap();
    match store.limit(&db, Some(1 << 20)).unwrap() {
        Limit::Enforced => {}
        Limit::Unsupported { reason } => assert!(reason.contains(": "), "{reason}"),
    }
}
