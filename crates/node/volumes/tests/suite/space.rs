//! Copies to small disks, and removals on full ones.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use volumes::{Compression, Copying, Error, LocalVolume, Owner, Shortage, VolumeStore, Writers};

use crate::sources::{Disturbed, Moment, directories};

const MIB: usize = 1 << 20;

/// An ext4 file system of about 14 MiB, without blocks that are reserved for root.
struct Disk(PathBuf);

impl Disk {
    fn mount(at: &Path) -> Disk {
        let image = at.with_extension("image");
        File::create(&image).unwrap().set_len(16 << 20).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(&image));
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(at));
        Disk(at.to_owned())
    }

    fn directory(&self, name: &str) -> PathBuf {
        fs::create_dir(self.0.join(name)).unwrap();
        self.0.join(name)
    }

    fn free_bytes(&self) -> u64 {
        let system = rustix::fs::statvfs(&self.0).unwrap();
        system.f_bavail * system.f_frsize
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        run(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

fn shortage<T: std::fmt::Debug>(result: Result<T, Error>) -> Shortage {
    match result {
        Err(Error::NoSpace(shortage)) => shortage,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_pass_is_refused_before_it_writes_and_holes_and_copied_files_need_no_space() {
    let (_dir, source, target) = directories();
    let disk = Disk::mount(&target);
    let mut copying = Copying::new(&disk.directory("copy")).unwrap();
    let directory = LocalVolume::open(&source).unwrap();
    File::create(source.join("sparse")).unwrap().set_len(100 << 20).unwrap();
    fs::write(source.join("table"), vec![1; 8 * MIB]).unwrap();
    fs::hard_link(source.join("table"), source.join("link")).unwrap();
    copying.pass(&directory, Writers::Stopped).unwrap();
    let free = disk.free_bytes();
    fs::write(source.join("checkpoint"), vec![2; 5 * MIB]).unwrap();
    let shortage = shortage(copying.pass(&directory, Writers::Stopped));
    assert_eq!((shortage.needed_bytes, shortage.free_bytes), (5 << 20, free));
    assert_eq!(disk.free_bytes(), free);
}

#[test]
fn a_pass_leaves_the_reserve_if_files_grow_meanwhile() {
    let (_dir, source, target) = directories();
    let disk = Disk::mount(&target);
    fs::write(source.join("table"), vec![1; 8 * MIB]).unwrap();
    let directory = LocalVolume::open(&source).unwrap();
    // The file is listed as a hole, so only the checks of the writes can notice its size.
    let growing = File::create(source.join("growing")).unwrap();
    growing.set_len(8 << 20).unwrap();
    let grow = |moment| {
        if moment == Moment::Listed {
            (&growing).write_all(&vec![2; 8 * MIB]).unwrap();
        }
        Ok(())
    };
    let source = Disturbed { source: &directory, disturb: Mutex::new(grow) };
    let shortage = shortage(Copying::new(&disk.directory("copy")).unwrap().pass(&source, Writers::Running));
    assert!(shortage.reserve_bytes > 1 << 20 && disk.free_bytes() > 1 << 20, "{shortage}");
}

#[test]
fn a_restore_leaves_the_reserve() {
    let (_dir, source, target) = directories();
    let disk = Disk::mount(&target);
    (0..20).for_each(|number| fs::write(source.join(number.to_string()), vec![1; MIB]).unwrap());
    let mut archive = Vec::new();
    let directory = LocalVolume::open(&source).unwrap();
    volumes::write_archive(&directory, Writers::Stopped, Compression::None, &mut archive).unwrap();
    let shortage = shortage(volumes::restore_archive(archive.as_slice(), &disk.directory("copy")));
    assert!(disk.free_bytes() > 1 << 20, "{shortage}");
}

#[test]
fn a_volume_is_removed_from_a_disk_without_a_free_block() {
    let (_dir, _, target) = directories();
    let disk = Disk::mount(&target);
    let store = VolumeStore::open(&target.join("volumes"), &target.join("marks")).unwrap();
    let name = "db.1".parse().unwrap();
    let path = store.create(&name, Owner { uid: 0, gid: 0, mode: 0o755 }).unwrap();
    (0..200).for_each(|number| fs::create_dir_all(path.join(format!("base/{number}/inner"))).unwrap());
    let mut file = File::create(path.join("base/0/inner/table")).unwrap();
    for _ in 0..2 {
        while file.write_all(&[1; 1024]).is_ok() {}
        file.sync_all().unwrap();
    }
    drop(file);
    assert!((0..).any(|number| fs::create_dir(path.join(format!("base/1/{number}"))).is_err()));
    assert_eq!(disk.free_bytes(), 0);
    store.remove(&name).unwrap();
    assert!(disk.free_bytes() > 10 << 20);
    assert_eq!(store.list().unwrap(), []);
}
