//! A disk for the volumes of each host, which a test can fill.

use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
};

use rustix::fs::{FallocateFlags, fallocate};
use tests::Hosts;

/// Enough for the earlier copies of all moves. The images of the disks are sparse.
const BYTES: u64 = 8 << 30;
/// A name that is not that of a copy.
const FILLER: &str = ".filler";
const VOLUMES: &str = "/var/lib/wharf/agent/volumes";

#[derive(Debug)]
pub struct Disks(Vec<PathBuf>);

impl Disks {
    pub fn mount(hosts: &Hosts) -> Disks {
        let mount = |number| {
            let image = hosts.cluster.folder().join(format!("disk-{number}"));
            File::create(&image).and_then(|file| file.set_len(BYTES)).expect("an image");
            let (host, image) = (hosts.host(number), image.display());
            host.sh(&format!("mkfs.ext4 -q -m 0 {image} && mount -o loop,noinit_itable {image} {VOLUMES}"));
            host.path(VOLUMES)
        };
        Disks(hosts.all().map(mount).collect())
    }

    /// Takes all free blocks of a host's disk.
    pub fn fill(&self, host: u8) {
        let mut file = File::create(self.0[usize::from(host) - 1].join(FILLER)).expect("a file");
        // ext4 keeps what it could allocate.
        fallocate(&file, FallocateFlags::empty(), 0, BYTES).expect_err("the disk is smaller");
        std::io::Seek::seek(&mut file, std::io::SeekFrom::End(0)).expect("the end of the file");
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    pub fn free(&self) {
        for filler in self.0.iter().map(|disk| disk.join(FILLER)).filter(|filler| filler.exists()) {
            fs::remove_file(filler).expect("the file is removed");
        }
    }

    /// Returns the temporary copies of backups.
    pub fn temporary_copies(&self) -> Vec<PathBuf> {
        let all = self.0.iter().flat_map(|disk| fs::read_dir(disk).expect("a folder")).flatten();
        let temporary = all.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b".temporary"));
        temporary.map(|entry| entry.path()).collect()
    }
}
