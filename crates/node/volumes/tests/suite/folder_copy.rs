//! Restores into a folder of the host.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};
use volumes::{Error, FolderCopy};

/// Creates the folder `shop/data` with the file `old`. Returns its copy, and a restored one with the file `new`.
fn copies(top: &Path) -> [FolderCopy; 2] {
    ["shop/data", "a", "b"].iter().for_each(|name| fs::create_dir_all(top.join(name)).unwrap());
    fs::write(top.join("shop/data/old"), "1").unwrap();
    let [present, restored] = ["a", "b"].map(|name| FolderCopy(top.join(name)));
    present.link_to(&top.join("shop/data")).unwrap();
    fs::write(restored.begin_restore(&present).unwrap().join("new"), "2").unwrap();
    restored.end_restore().unwrap();
    [present, restored]
}

fn no_new_copy() -> Result<FolderCopy, Error> {
    panic!("the files of the folder have a copy");
}

fn names(folder: &Path) -> Vec<String> {
    folder.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn the_folder_has_exactly_one_copy_and_the_other_one_can_return() {
    let top = tempfile::tempdir().unwrap();
    let all = copies(top.path());
    for (index, file) in [(0, "old"), (1, "new"), (1, "new"), (0, "old"), (1, "new")] {
        all[index].fill_folder(&all, no_new_copy).unwrap();
        assert_eq!(names(&top.path().join("shop/data")), [file]);
        assert!(matches!(all[1 - index].open(), Err(Error::Unfilled { .. })));
    }
}

#[test]
fn an_interrupted_filling_does_not_replace_the_saved_files() {
    let top = tempfile::tempdir().unwrap();
    let (all, folder) = (copies(top.path()), top.path().join("shop/data"));
    fs::rename(&folder, top.path().join("a/content")).unwrap();
    fs::write(top.path().join("b/filling"), "").unwrap();
    fs::create_dir_all(folder.join("half")).unwrap();
    for (index, file) in [(1, "new"), (0, "old")] {
        all[index].fill_folder(&all, no_new_copy).unwrap();
        assert_eq!(names(&folder), [file]);
    }
}

#[test]
fn a_deleted_folder_is_created_but_not_behind_a_link() {
    let top = tempfile::tempdir().unwrap();
    let (all, at) = (copies(top.path()), |path| top.path().join(path));
    fs::remove_dir_all(at("shop")).unwrap();
    fs::create_dir(at("other")).unwrap();
    symlink("other", at("shop")).unwrap();
    assert!(all[1].fill_folder(&all, no_new_copy).is_err());
    assert!(names(&at("other")).is_empty());
    fs::remove_file(at("shop")).unwrap();
    all[1].fill_folder(&all, no_new_copy).unwrap();
    assert_eq!(names(&at("shop/data")), ["new"]);
}

#[test]
fn the_files_of_a_deleted_copy_go_to_a_new_one() {
    let top = tempfile::tempdir().unwrap();
    let (all, at) = (copies(top.path()), |path| top.path().join(path));
    all[1].fill_folder(&all, no_new_copy).unwrap();
    fs::create_dir(at("c")).unwrap();
    FolderCopy(at("c")).link_to(&at("shop/data")).unwrap();
    all[0].fill_folder(&all[..1], || Ok(FolderCopy(at("c")))).unwrap();
    assert_eq!([names(&at("shop/data")), names(&at("c/content"))], [["old"], ["new"]]);
}

#[test]
fn an_io_error_does_not_count_as_an_absent_file() {
    let top = tempfile::tempdir().unwrap();
    let (all, at) = (copies(top.path()), |path| top.path().join(path));
    all[1].fill_folder(&all, no_new_copy).unwrap();
    fs::rename(at("a/content"), at("saved")).unwrap();
    // A link to itself fails with ELOOP, also for root.
    symlink("content", at("a/content")).unwrap();
    assert!(matches!(all[0].open(), Err(Error::Io { .. })), "the folder has the files of the other copy");
    assert!(matches!(all[0].fill_folder(&all, no_new_copy), Err(Error::Io { .. })));

    fs::remove_file(at("a/content")).unwrap();
    fs::rename(at("saved"), at("a/content")).unwrap();
    symlink("filling", at("a/filling")).unwrap();
    assert!(matches!(all[0].fill_folder(&all[..1], no_new_copy), Err(Error::Io { .. })));
    assert_eq!(names(&at("shop/data")), ["new"]);
}

#[test]
fn a_restore_with_a_device_file_is_refused() {
    let top = tempfile::tempdir().unwrap();
    let [_, restored] = copies(top.path());
    for (name, major, minor) in [("whiteout", 0, 0), ("null", 1, 3)] {
        let path = top.path().join("b/content").join(name);
        mknodat(CWD, &path, FileType::CharacterDevice, Mode::empty(), makedev(major, minor)).unwrap();
        assert_eq!(restored.end_restore().is_ok(), major == 0, "{name}");
    }
}
