//! The built-in demo images `wharf.local/hello:1` and `wharf.local/hello:2`.
//!
//! They contain this program (see the crate `hello`) and its shared libraries, so they need no registry and no network.
//! The published dashboard runs from them too. Copying the program takes seconds, so it waits until a server asks.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use image::{FileContent, FileEntry, ImageConfig, LoadError, Store};
use model::{DEMO_IMAGES, DEMO_PROGRAM};
use parking_lot::Mutex;

use crate::config::Config;

/// The paths at which programs expect the dynamic linker, for each supported architecture. Source: the System V ABI
/// supplements for x86-64 and AArch64.
const LINKERS: [&str; 2] = ["/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the program cannot be copied")]
    Own(#[from] io::Error),
    #[error("the image store refuses the demo image")]
    Load(#[from] LoadError),
}

#[derive(Debug)]
pub(crate) struct DemoImage {
    program: PathBuf,
    /// Those of the start. Lookups of names load further ones, which would give the nodes different images.
    libraries: BTreeSet<PathBuf>,
    /// The file that records the build in the images. It is locked while they are created.
    stamp: Mutex<PathBuf>,
}

impl DemoImage {
    /// Removes the names from the images of another build. Services keep these by their digests.
    pub(crate) fn open(config: &Config, store: &Store) -> DemoImage {
        // Unlike its path, this link leads to the running program after an upgrade has replaced the file.
        let program = config.demo_program.clone().unwrap_or_else(|| "/proc/self/exe".into());
        let stamp = config.data_dir.join("demo-image");
        if fs::read_to_string(&stamp).ok() != build_of(&program).ok()
            && let Err(error) = DEMO_IMAGES.iter().try_for_each(|name| store.remove(name).map(drop))
        {
            tracing::warn!(%error, "cannot remove the demo image of an earlier build");
        }
        DemoImage { program, libraries: libraries().unwrap_or_default(), stamp: Mutex::new(stamp) }
    }

    /// Creates the images, unless the store has them. Returns whether it has changed.
    pub(crate) fn create(&self, store: &Store) -> Result<bool, Error> {
        let stamp = self.stamp.lock();
        if DEMO_IMAGES.iter().all(|name| matches!(store.resolve(name), Ok(Some(_)))) {
            return Ok(false);
        }
        fs::write(&*stamp, build_of(&self.program)?)?;
        // The image is stored packed and unpacked, and must not take the last space from running services.
        let disk = rustix::fs::statvfs(stamp.as_path()).map_err(io::Error::from)?;
        if disk.f_bavail * disk.f_frsize < 3 * fs::metadata(&self.program)?.len() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        import(store, self.program.clone(), &self.libraries).map(|()| true)
    }
}

fn import(store: &Store, program: PathBuf, libraries: &BTreeSet<PathBuf>) -> Result<(), Error> {
    let mut files =
        vec![FileEntry { path: DEMO_PROGRAM.to_owned(), mode: 0o755, content: FileContent::CopyOf(program) }];
    files.extend(linker(libraries));
    for library in libraries {
        files.extend(with_its_links(library)?);
    }
    let folders: BTreeSet<String> =
        libraries.iter().filter_map(|library| Some(library.parent()?.display().to_string())).collect();
    let search = folders.into_iter().collect::<Vec<_>>().join(":");
    let config = |tag: u32| ImageConfig {
        entrypoint: vec![DEMO_PROGRAM.to_owned(), "hello".to_owned()],
        env: vec![format!("HELLO_VERSION={tag}"), format!("LD_LIBRARY_PATH={search}")],
        // The program needs no privileges, so it runs as the user "nobody".
        user: "65534:65534".to_owned(),
        exposed_ports: vec!["8080/tcp".to_owned()],
        ..ImageConfig::default()
    };
    let variants = DEMO_IMAGES.into_iter().zip(1..).map(|(name, tag)| (name, config(tag)));
    store.import(&files, variants.collect(), Some(env!("CARGO_PKG_VERSION")))?;
    Ok(())
}

/// Identifies a build of the program by its file metadata, without reading the file.
fn build_of(program: &Path) -> io::Result<String> {
    use std::os::unix::fs::MetadataExt;
    let file = fs::metadata(program)?;
    Ok(format!("{} {} {}.{}", file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}

/// Returns the shared libraries that this process has mapped, including the dynamic linker.
fn libraries() -> io::Result<BTreeSet<PathBuf>> {
    let maps = fs::read_to_string("/proc/self/maps")?;
    let path = |line: &str| line.find('/').map(|start| PathBuf::from(&line[start..]));
    let is_library = |path: &PathBuf| {
        path.file_name().and_then(|name| name.to_str()).is_some_and(|name| name.contains(".so"))
    };
    Ok(maps.lines().filter_map(path).filter(is_library).collect())
}

/// Returns a link from the path at which the kernel looks for the dynamic linker, if the file itself is elsewhere.
fn linker(libraries: &BTreeSet<PathBuf>) -> Option<FileEntry> {
    LINKERS.iter().find_map(|name| {
        let real = fs::canonicalize(name).ok()?;
        let needs_link = libraries.contains(&real) && real != Path::new(name);
        let target = real.to_str()?.to_owned();
        needs_link.then(|| FileEntry {
            path: (*name).to_owned(),
            mode: 0o777,
            content: FileContent::SymlinkTo(target),
        })
    })
}

/// Returns a library and the symbolic links to it in its folder: programs refer to `libz.so.1`, not `libz.so.1.2.13`.
fn with_its_links(library: &Path) -> io::Result<Vec<FileEntry>> {
    let text =
        |path: &Path| path.to_str().map(str::to_owned).ok_or_else(|| io::Error::other("a path is not UTF-8"));
    let content = FileContent::CopyOf(library.to_owned());
    let mut files = vec![FileEntry { path: text(library)?, mode: 0o755, content }];
    let Some(folder) = library.parent() else { return Ok(files) };
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let leads_here = || fs::canonicalize(entry.path()).is_ok_and(|real| real == library);
        if entry.file_type()?.is_symlink() && leads_here() {
            let content = FileContent::SymlinkTo(text(library)?);
            files.push(FileEntry { path: text(&entry.path())?, mode: 0o777, content });
        }
    }
    Ok(files)
}
