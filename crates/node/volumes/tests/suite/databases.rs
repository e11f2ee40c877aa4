//! Only changes of databases count, however many other files a volume has.

use std::{
    fs::{self, File, FileTimes},
    os::fd::BorrowedFd,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use volumes::{Comparison, DatabaseWatch, Databases, LocalVolume, Time};

const START: Time = Time { seconds: 2_000, nanoseconds: 0 };

/// Creates files, which are as old as their folders: from before [`START`].
fn volume(files: &[&str]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    files.iter().for_each(|file| write(dir.path(), file));
    let old = FileTimes::new().set_modified(UNIX_EPOCH + Duration::from_secs(1_000));
    for path in files.iter().flat_map(|file| Path::new(file.split('=').next().unwrap()).ancestors()) {
        File::open(dir.path().join(path)).unwrap().set_times(old).unwrap();
    }
    dir
}

/// Takes `PATH=CONTENT`, `PATH` for some content, or `-PATH` for a deletion.
fn write(top: &Path, file: &str) {
    if let Some(path) = file.strip_prefix('-') {
        return fs::remove_file(top.join(path)).unwrap();
    }
    let (path, content) = file.split_once('=').unwrap_or((file, "x"));
    fs::create_dir_all(top.join(path).parent().unwrap()).unwrap();
    fs::write(top.join(path), content).unwrap();
}

fn searched(volume: &LocalVolume) -> Databases {
    let mut databases = Databases::default();
    databases.search(volume).unwrap();
    databases
}

#[test]
fn only_the_files_of_databases_count() {
    use Comparison::{Changed, Unchanged, UnchangedUntilStop};
    for (files, change, expected) in [
        (["app.log", "a.jpg"], "app.log", Unchanged),
        (["db/app.sqlite3", "a.jpg"], "db/b.jpg", Unchanged),
        (["db/app.sqlite3", "a.jpg"], "db/app.sqlite3", Changed),
        (["db/app.sqlite3", "a.jpg"], "-db/app.sqlite3", Changed),
        (["app.db", "a.jpg"], "app.db-wal", Changed),
        (["app.db", "a.jpg"], "app.db-wal=", Unchanged),
        (["app.db", "a.jpg"], "app.db-shm", Unchanged),
        (["state=SQLite format 3\0", "a.jpg"], "state", Changed),
        (["18/docker/PG_VERSION", "18/docker/base/1/2"], "18/docker/base/1/2", Changed),
        (["18/docker/PG_VERSION", "backup.sql"], "backup.sql", Unchanged),
        (["dump.rdb", "a.jpg"], "a.jpg", UnchangedUntilStop),
        (["dump.rdb", "a.jpg"], "dump.rdb", Changed),
    ] {
        let dir = volume(&files);
        let local = LocalVolume::open(dir.path()).unwrap();
        let databases = searched(&local);
        assert_ne!(databases.compare(&local, START, None), Changed, "{files:?}");
        write(dir.path(), change);
        assert_eq!(databases.compare(&local, START, None), expected, "{files:?} and {change}");
    }
}

#[test]
fn all_files_count_on_request() {
    let dir = volume(&["notes/1.json"]);
    let (local, all) = (LocalVolume::open(dir.path()).unwrap(), Databases::of_all_files());
    assert_eq!(all.compare(&local, START, None), Comparison::Unchanged);
    write(dir.path(), "notes/1.json");
    assert_eq!(all.compare(&local, START, None), Comparison::Changed);
}

#[test]
fn a_database_is_found_among_many_uploads() {
    let uploads = (0..3_000).flat_map(|number| [format!("{number}.jpg"), format!("{number}/a")]);
    let files = Vec::from_iter(uploads.chain(["state/app.db".to_owned()]));
    let dir = volume(&Vec::from_iter(files.iter().map(String::as_str)));
    let local = LocalVolume::open(dir.path()).unwrap();
    let databases = searched(&local);
    write(dir.path(), "1/a");
    assert_eq!(databases.compare(&local, START, None), Comparison::Unchanged);
    write(dir.path(), "state/app.db");
    assert_eq!(databases.compare(&local, START, None), Comparison::Changed);
}

#[test]
fn a_watch_notices_a_write_deep_in_a_database() {
    let dir = volume(&["PG_VERSION", "base/1/2"]);
    let (local, mut watch) = (LocalVolume::open(dir.path()).unwrap(), DatabaseWatch::default());
    assert_eq!(searched(&local).compare(&local, START, Some(&mut watch)), Comparison::Unchanged);
    let pending = |notify: BorrowedFd<'_>| rustix::io::ioctl_fionread(notify).unwrap();
    assert_eq!(pending(watch.descriptor().unwrap()), 0);
    write(dir.path(), "base/1/2");
    assert!(pending(watch.descriptor().unwrap()) > 0);
}
