//! The local paths of `wharf compose run -v`. A node cannot mount them, so they are copied into the container before the
//! command, and the files that the command has written are copied back.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use client::{Client, exec_stream::ExecStream};
use proto::v1::exec_input::Input;

use crate::{
    exit::{Failure, OrFail as _},
    output::warn_of,
    verbs::containers::cp::Container,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind {
    pub source: PathBuf,
    /// An absolute path in the container.
    pub target: String,
    pub is_read_only: bool,
}

/// The size and the time of modification of files before the command, by their paths below a target.
type Versions = BTreeMap<PathBuf, (u64, u64)>;

/// A writable bind whose files are in the container.
pub(super) struct Copied {
    bind: Bind,
    local: Versions,
    of_image: Versions,
}

/// Copies the files into the container of a staged command, and then lets the command start.
pub(super) async fn copy_in(
    client: &mut Client,
    container: &Container,
    command: &mut ExecStream,
    binds: Vec<Bind>,
) -> Result<Vec<Copied>, Failure> {
    if binds.is_empty() {
        return Ok(Vec::new());
    }
    command.output.message().await?;
    let mut copied = Vec::new();
    for bind in binds {
        let mut of_image = Versions::new();
        if !bind.is_read_only && container.is_folder(client, &bind.target).await? {
            of_image = container
                .read_archive(client, &bind.target, list)
                .await?
                .or_fail("cannot list the image's files")?;
        }
        let mut local = Versions::new();
        list_local(&bind.source, Path::new(""), &mut local).or_cannot("read", &bind.source)?;
        let name = PathBuf::from(bind.target.trim_start_matches('/'));
        container.write_archive(client, "/".to_owned(), &bind.source, name).await?;
        copied.extend((!bind.is_read_only).then_some(Copied { bind, local, of_image }));
    }
    command.input.send(Input::Stdin(Default::default())).await;
    Ok(copied)
}

pub(super) async fn copy_back(
    client: &mut Client,
    container: &Container,
    all: Vec<Copied>,
) -> Result<(), Failure> {
    for copied in all {
        let Bind { source, target, .. } = copied.bind.clone();
        let deleted = container.read_archive(client, &target, move |archive| copied.update(archive)).await?;
        let deleted = deleted.or_cannot("write", &source)?;
        if deleted > 0 {
            warn_of(&[format!(
                "the command has deleted {deleted} files in {target}, which stay in {}",
                source.display()
            )]);
        }
    }
    Ok(())
}

impl Copied {
    /// Writes the new and changed files of an archive to the source. Returns the number of local files that it lacks.
    fn update(&self, archive: impl Read) -> io::Result<usize> {
        let source = &self.bind.source;
        let mut unseen = BTreeSet::from_iter(self.local.keys());
        // The files are unpacked beside their places, so that a broken transfer changes none of them.
        let beside = if source.is_dir() { source } else { source.parent().unwrap_or(source) };
        let draft = tempfile::Builder::new().prefix(".wharf-run-").tempdir_in(beside)?;
        let mut archive = tar::Archive::new(archive);
        archive.set_preserve_permissions(true);
        archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
        let mut written = Vec::new();
        for entry in archive.entries()? {
            let mut entry = entry?;
            let (path, version) = describe(&entry)?;
            unseen.remove(&path);
            let is_unchanged = self.local.get(&path).or(self.of_image.get(&path)) == Some(&version);
            if !is_unchanged && !entry.header().entry_type().is_dir() && entry.unpack_in(draft.path())? {
                written.push((draft.path().join(entry.path()?), path));
            }
        }
        for (unpacked, path) in written {
            std::fs::rename(unpacked, place_in(source, &path)?)?;
        }
        Ok(unseen.len())
    }
}

/// Returns the place of a file below a source, and creates its folders. A link must not lead out of the source.
fn place_in(source: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut place = source.to_owned();
    for (depth, name) in path.iter().enumerate() {
        if depth > 0 && place.is_symlink() {
            return Err(io::Error::other(format!("{} is a link", place.display())));
        }
        std::fs::create_dir_all(&place)?;
        place.push(name);
    }
    Ok(place)
}

/// Returns the path of an entry below the top of its archive, and its version.
fn describe(entry: &tar::Entry<'_, impl Read>) -> io::Result<(PathBuf, (u64, u64))> {
    let path = entry.path()?;
    let names = path.components().filter(|part| matches!(part, std::path::Component::Normal(_)));
    Ok((names.skip(1).collect(), (entry.size(), entry.header().mtime()?)))
}

fn list(archive: impl Read) -> io::Result<Versions> {
    tar::Archive::new(archive).entries()?.map(|entry| describe(&entry?)).collect()
}

fn list_local(path: &Path, below: &Path, versions: &mut Versions) -> io::Result<()> {
    let metadata = path.symlink_metadata()?;
    if !metadata.is_dir() {
        let size = if metadata.is_file() { metadata.len() } else { 0 };
        versions.insert(below.to_owned(), (size, metadata.mtime().unsigned_abs()));
        return Ok(());
    }
    path.read_dir()?.try_for_each(|entry| {
        let entry = entry?;
        list_local(&entry.path(), &below.join(entry.file_name()), versions)
    })
}
