//! The built-in demo images `wharf.local/hello:1` and `wharf.local/hello:2`.
//!
//! They contain this program (see `hello`) and its shared libraries, copied from the host. So they need no registry, no
//! network and no separate download. The published dashboard runs from them too. Start at [`import`].

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use cli::{DEMO_PROGRAM, DEMO_REPOSITORY};
use image::{FileContent, FileEntry, ImageConfig, LoadError, Store};

const TAGS: [&str; 2] = ["1", "2"];

/// The paths at which programs expect the dynamic linker, for each supported architecture. Source: the System V ABI
/// supplements for x86-64 and AArch64.
const LINKERS: [&str; 2] = ["/lib64/ld-linux-x86-64.so.2", "/lib/ld-linux-aarch64.so.1"];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the program's own files cannot be read")]
    Own(#[from] io::Error),
    #[error("the image store refuses the demo image")]
    Load(#[from] LoadError),
    #[error("the image store cannot be read")]
    Store(#[from] image::Error),
}

/// Imports the images, unless the store has those of this build. The file `stamp` records the build of the last import.
pub fn import(store: &Store, stamp: &Path) -> Result<(), Error> {
    let program = std::env::current_exe()?;
    let build = build_of(&program)?;
    let mut complete = fs::read_to_string(stamp).is_ok_and(|known| known == build);
    for tag in TAGS {
        complete = complete && store.resolve(&format!("{DEMO_REPOSITORY}:{tag}"))?.is_some();
    }
    if complete {
        return Ok(());
    }
    let libraries = libraries()?;
    let mut files =
        vec![FileEntry { path: DEMO_PROGRAM.to_owned(), mode: 0o755, content: FileContent::CopyOf(program) }];
    files.extend(linker(&libraries));
    for library in &libraries {
        files.extend(with_its_links(library)?);
    }
    let folders: BTreeSet<String> =
        libraries.iter().filter_map(|library| Some(library.parent()?.display().to_string())).collect();
    let search = folders.into_iter().collect::<Vec<_>>().join(":");
    let names = TAGS.map(|tag| format!("{DEMO_REPOSITORY}:{tag}"));
    let config = |tag| ImageConfig {
        entrypoint: vec![DEMO_PROGRAM.to_owned(), "hello".to_owned()],
        env: vec![format!("HELLO_VERSION={tag}"), format!("LD_LIBRARY_PATH={search}")],
        // The program needs no privileges, so it runs as the user "nobody".
        user: "65534:65534".to_owned(),
        exposed_ports: vec!["8080/tcp".to_owned()],
        ..ImageConfig::default()
    };
    let variants = names.iter().zip(TAGS).map(|(name, tag)| (name.as_str(), config(tag)));
    store.import(&files, variants.collect(), Some(env!("CARGO_PKG_VERSION")))?;
    fs::write(stamp, build)?;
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
