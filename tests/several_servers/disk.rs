//! A server whose disk hangs.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::Command,
};

use tests::ProcessCluster;

/// A file system in a file, whose writes can be made to hang.
struct Disk {
    folder: PathBuf,
}

impl Disk {
    fn mount(image: &Path, folder: &Path) -> Disk {
        File::create(image).and_then(|file| file.set_len(64 << 20)).expect("a file for the disk");
        std::fs::create_dir(folder).expect("a folder for the disk");
        run(Command::new("mkfs.ext4").arg("-q").arg(image));
        run(Command::new("mount").args(["-o", "loop"]).arg(image).arg(folder));
        // A server accepts only an empty folder.
        std::fs::remove_dir(folder.join("lost+found")).expect("the folder that mkfs creates");
        Disk { folder: folder.to_owned() }
    }

    fn freeze(&self) {
        run(Command::new("fsfreeze").arg("--freeze").arg(&self.folder));
    }

    fn thaw(&self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.folder));
    }
}

impl Drop for Disk {
    /// Writes must not hang after a failed test: their processes could not be killed.
    fn drop(&mut self) {
        for program in [Command::new("fsfreeze").arg("--unfreeze"), Command::new("umount").arg("--lazy")] {
            let _ = program.arg(&self.folder).output();
        }
    }
}

fn run(command: &mut Command) {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
}

#[test]
fn follower_with_a_hanging_disk_still_answers() {
    let mut cluster = ProcessCluster::found();
    let disk = Disk::mount(&cluster.folder().join("disk"), Path::new(&cluster.data("server2")));
    cluster.add_servers(3);
    if cluster.leader() != "server1" {
        cluster.ok(&["cluster", "transfer-leader", "server1"]);
    }

    disk.freeze();
    for number in 1..=5 {
        let value = format!("number={number}");
        let set = cluster.ask("server1", &["config", "set", "app", &value]);
        assert_eq!(set.code, 0, "two of three servers are enough: {set:#?}");
        let read = cluster.ask("server2", &["get", "services", "--stale"]);
        assert_eq!(read.code, 0, "{read:#?}");
    }
    disk.thaw();

    cluster.stop("server2");
    drop(disk);
    cluster.end();
}
