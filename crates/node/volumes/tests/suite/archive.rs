//! Archives that this crate and GNU tar write and read.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::XattrFlags;
use volumes::{
    Compression, Error, LocalVolume, Writers, restore_archive, write_archive, write_archive_if_quiet,
};

use crate::snapshot;
use crate::sources::{directories, wait_until};

/// Fills a directory with one entry of each kind.
fn fill(root: &Path) {
    let file = File::create(root.join("sparse")).unwrap();
    file.write_all_at(b"data", 1 << 20).unwrap();
    file.write_all_at(b"data", 5 << 20).unwrap();
    file.set_len(9 << 20).unwrap();
    File::create(root.join("only-a-hole")).unwrap().set_len(64 << 20).unwrap();
    // The name in the header of this sparse file is cut after the slash.
    let long = root.join("d".repeat(99));
    fs::create_dir(&long).unwrap();
    File::create(long.join("hole")).unwrap().set_len(1 << 20).unwrap();
    let mut deep = root.to_owned();
    for _ in 0..3 {
        deep.push("long".repeat(20));
        fs::create_dir(&deep).unwrap();
    }
    fs::write(deep.join("file"), vec![7; 300_000]).unwrap();
    fs::hard_link(deep.join("file"), root.join("hard-link")).unwrap();
    symlink("x".repeat(300), root.join("link")).unwrap();
    fs::write(root.join("zz"), "text").unwrap();
    fs::write(root.join("owned"), "text").unwrap();
    chown(root.join("owned"), Some(3_000_000), Some(7)).unwrap();
    fs::set_permissions(root.join("owned"), fs::Permissions::from_mode(0o4750)).unwrap();
    rustix::fs::setxattr(root.join("owned"), "user.a=%b", b"1\n9 path=x\n\0", XattrFlags::empty()).unwrap();
    let capability = [&[1, 0, 0, 2, 10, 4][..], &[0; 14]].concat();
    rustix::fs::setxattr(root.join("owned"), "security.capability", &capability, XattrFlags::empty())
        .unwrap();
    let null = rustix::fs::makedev(1, 3);
    let (kind, mode) = (rustix::fs::FileType::CharacterDevice, rustix::fs::Mode::from_raw_mode(0o600));
    rustix::fs::mknodat(rustix::fs::CWD, root.join("device"), kind, mode, null).unwrap();
    fs::set_permissions(root, fs::Permissions::from_mode(0o1770)).unwrap();
}

fn archive(source: &Path, compression: Compression) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_archive(&LocalVolume::open(source).unwrap(), Writers::Stopped, compression, &mut bytes).unwrap();
    bytes
}

/// Returns a backup in each compression, and the archive of `wharf volume import`.
fn compressed(source: &Path) -> [(&'static str, Vec<u8>); 3] {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    gzip.write_all(&archive(source, Compression::None)).unwrap();
    let mut imported = Vec::new();
    volume_archive::write_folder(source, &mut imported).unwrap();
    [("gzip", gzip.finish().unwrap()), ("zstd", archive(source, Compression::Zstd)), ("import", imported)]
}

/// Runs GNU tar with an input, and returns its output.
fn gnu_tar(arguments: &[&str], directory: &Path, input: &[u8]) -> Vec<u8> {
    let mut command = Command::new("tar");
    command
        .args(["--numeric-owner", "--xattrs", "--xattrs-include=*"])
        .args(arguments)
        .arg("-C")
        .arg(directory);
    if arguments.iter().any(|argument| argument.starts_with("-c")) {
        command.arg(".");
    }
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("GNU tar");
    let mut stdin = child.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        scope.spawn(move || stdin.write_all(input).unwrap());
        child.wait_with_output().unwrap()
    });
    assert!(output.status.success(), "tar {arguments:?}");
    output.stdout
}

#[test]
fn restored_archives_are_equal_in_every_compression() {
    let (_dir, source, target) = directories();
    fill(&source);
    for (compression, bytes) in
        compressed(&source).into_iter().chain([("none", archive(&source, Compression::None))])
    {
        assert!(bytes.len() < 1 << 20, "{} bytes: holes are stored", bytes.len());
        restore_archive(&bytes[..], &target).unwrap();
        snapshot::assert_equal(&source, &target);
        assert!(fs::metadata(target.join("only-a-hole")).unwrap().blocks() < 16);
        assert!(matches!(restore_archive(&bytes[..], &target), Err(Error::NotEmpty { .. })));
        for entry in fs::read_dir(&target).unwrap() {
            let path = entry.unwrap().path();
            fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
        }
        for length in [bytes.len() / 2, 600] {
            let error = restore_archive(&bytes[..length], &target).unwrap_err();
            assert!(matches!(error, Error::Archive(_)), "{compression:?}, {length} bytes: {error}");
            fs::remove_dir_all(&target).unwrap();
            fs::create_dir(&target).unwrap();
        }
    }
}

#[test]
fn gnu_tar_reads_these_archives() {
    let (_dir, source, target) = directories();
    fill(&source);
    gnu_tar(&["-xpf", "-"], &target, &archive(&source, Compression::None));
    snapshot::assert_equal(&source, &target);
}

#[test]
fn archives_of_gnu_tar_are_restored() {
    let (_dir, source, target) = directories();
    fill(&source);
    for arguments in [&["--format=pax", "-cSf", "-"][..], &["--format=pax", "-czf", "-"]] {
        restore_archive(&gnu_tar(arguments, &source, b"")[..], &target).unwrap();
        snapshot::assert_equal(&source, &target);
        fs::remove_dir_all(&target).unwrap();
        fs::create_dir(&target).unwrap();
    }
    // This format has neither attributes nor fractions of seconds.
    rustix::fs::removexattr(source.join("owned"), "user.a=%b").unwrap();
    let plain = Command::new("tar").args(["--format=gnu", "-cSf", "-", "-C"]).arg(&source).arg(".").output();
    restore_archive(&plain.unwrap().stdout[..], &target).unwrap();
    for name in ["sparse", "hard-link"] {
        assert!(fs::read(source.join(name)).unwrap() == fs::read(target.join(name)).unwrap(), "{name}");
    }
    assert_eq!(fs::read_link(source.join("link")).unwrap(), fs::read_link(target.join("link")).unwrap());
}

#[test]
fn members_cannot_leave_the_directory() {
    let (dir, _source, target) = directories();
    fs::write(dir.path().join("outside"), "text").unwrap();
    let member = |path: &str, kind, link: &str| {
        let mut header = tar::Header::new_ustar();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header.set_cksum();
        header.as_bytes().to_vec()
    };
    use tar::EntryType::{Link, Regular, Symlink};
    for members in [
        vec![member("../escaped", Regular, "")],
        vec![member("a/../../escaped", Regular, "")],
        vec![member("link", Link, "../outside")],
        vec![member("link", Symlink, ".."), member("link2", Link, "link/outside")],
    ] {
        let bytes = [members.concat(), vec![0; 1024]].concat();
        restore_archive(&bytes[..], &target).unwrap_err();
        fs::remove_dir_all(&target).unwrap();
        fs::create_dir(&target).unwrap();
    }
    // A later member replaces a link, instead of following it.
    let members = [member("link", Symlink, ".."), member("link/escaped", Regular, ""), vec![0; 1024]];
    restore_archive(&members.concat()[..], &target).unwrap();
    assert!(target.join("link/escaped").is_file() && !dir.path().join("escaped").exists());
    assert_eq!(fs::metadata(dir.path().join("outside")).unwrap().nlink(), 1);
}

fn refusal(bytes: &[u8]) -> String {
    let (_dir, _, target) = directories();
    restore_archive(bytes, &target).unwrap_err().to_string()
}

#[test]
fn a_changed_byte_in_a_compressed_archive_is_detected() {
    let (_dir, source, _) = directories();
    // Such content cannot be compressed, so only a checksum reveals a change.
    let mut content = vec![0; 400_000];
    blake3::Hasher::new().finalize_xof().fill(&mut content);
    fs::write(source.join("file"), content).unwrap();
    for (compression, mut bytes) in compressed(&source) {
        bytes[200_000] ^= 1;
        assert!(refusal(&bytes).contains("cannot be read or decompressed"), "{compression:?}");
    }
}

#[test]
fn data_after_the_end_of_an_archive_and_short_texts_are_refused() {
    let (_dir, source, _) = directories();
    let bytes = archive(&source, Compression::None);
    assert!(refusal(&bytes.repeat(2)).contains("more data follows"));
    assert!(refusal(b"kind: Service\n").contains("this is not a tar archive"));
}

/// An output that runs a function before its first write, which comes after all small files were read.
struct Interfering<F>(Option<F>);

impl<F: FnOnce()> Write for Interfering<F> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.take().into_iter().for_each(|interfere| interfere());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn an_archive_beside_writers_counts_only_if_nothing_has_changed() {
    let changes: [fn(&Path) -> std::io::Result<()>; 5] = [
        |root| fs::write(root.join("zz"), "same"),
        |root| fs::write(root.join("d".repeat(99)).join("new"), ""),
        |root| fs::remove_file(root.join("zz")),
        |root| fs::rename(root.join("zz"), root.join("owned")),
        |root| chown(root.join("zz"), Some(1), None),
    ];
    let ((_all, source, target), others) = (directories(), changes.map(|_| directories()));
    others.iter().for_each(|(_, root, _)| fill(root));
    fill(&source);
    let (volume, mut bytes) = (LocalVolume::open(&source).unwrap(), Vec::new());
    fs::write(source.join("zz"), "text").unwrap();
    assert!(!write_archive_if_quiet(&volume, u64::MAX, &mut bytes).unwrap(), "a write could be in progress");
    // The other folders are older.
    wait_until("the files to settle", || {
        let mut listing = Vec::new();
        volume.relist(&mut listing, Writers::Running, || ()).unwrap();
        listing.iter().all(|entry| entry.is_settled)
    });

    assert!(!write_archive_if_quiet(&volume, 300_000, &mut bytes).unwrap(), "it is too large");
    assert!(write_archive_if_quiet(&volume, u64::MAX, &mut bytes).unwrap());
    restore_archive(bytes.as_slice(), &target).unwrap();
    snapshot::assert_equal(&source, &target);
    for (number, (change, (_, root, _))) in changes.iter().zip(&others).enumerate() {
        let mut output = Interfering(Some(|| change(root).unwrap()));
        let is_quiet =
            write_archive_if_quiet(&LocalVolume::open(root).unwrap(), u64::MAX, &mut output).unwrap();
        assert!(output.0.is_none() && !is_quiet, "{number}");
    }
}
