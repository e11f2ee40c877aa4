//! `wharf volume import`: copies a local folder into a volume, as the restore of an archive that is written meanwhile.
//!
//! The archive is compressed with a checksum at its end. So a node refuses the part that it gets if the folder cannot be
//! read completely, and the volume stays as it was.

use std::{
    io::{self, ErrorKind, PipeReader, Read},
    path::{Path, PathBuf},
    thread::{self, JoinHandle},
};

use client::{
    Client, nodes,
    query::{self, StatusQuery},
    status::NodeView,
    volumes::{Listing, list},
};
use model::{NodeReadiness, VolumeKey};
use volume_archive::{WriteError, write_folder};

use super::archive::{self, Upload};
use crate::{
    exit::{Failure, OrFail as _},
    output::eprint,
    this_node::this_node,
};

const NEEDS_ROOT: &str = "containers write files as other users; repeat the command as root";
const STOP_WRITERS: &str =
    "stop the programs that write to the folder, for example with `docker compose down`";
const OTHER_FILE_SYSTEM: &str =
    "another file system or subvolume is there: move it out of the volume, then try again";

/// The reaction to a volume that exists already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Present {
    Refuse,
    Replace,
}

pub(crate) async fn run(
    client: &mut Client,
    key: &VolumeKey,
    folder: &Path,
    node: Option<String>,
    present: Present,
) -> Result<(), Failure> {
    let source = resolve(folder)?;
    nodes::wait_until_known(client).await?;
    let listing = list(client, Some(&key.namespace)).await?;
    let exists = listing.keys().contains(key);
    if exists && present == Present::Refuse {
        return Err(Failure::new(format!("volume {key} exists already; nothing was changed")).help(
            "--replace replaces its data and restarts its replica; the earlier data is kept for a day",
        ));
    }
    let node = match node {
        None if listing.volume(key).is_none() => Some(choose_node(client, &listing).await?),
        node => node,
    };
    let input = Box::new(Archive::start(source).or_cannot("read", folder)?);
    let node = archive::upload(client, key, Upload { input, total: None, path: folder }, node).await?;
    eprint(&format!("volume {key} on node {node} now has the content of {}\n", folder.display()));
    Ok(())
}

/// Refuses an empty folder, which is most likely the wrong one.
fn resolve(folder: &Path) -> Result<PathBuf, Failure> {
    let failure = Failure::new(format!("cannot import {}", folder.display()));
    match std::fs::read_dir(folder).map(|mut entries| entries.next()) {
        Ok(Some(_)) => folder.canonicalize().or_cannot("read", folder),
        Ok(None) => Err(failure.because("the folder is empty").help("a new volume needs no import")),
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            Err(failure.because("it is not a folder").help("`wharf volume restore` reads archives"))
        }
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            Err(failure.caused_by(error).help(NEEDS_ROOT))
        }
        Err(error) => Err(failure.caused_by(error)),
    }
}

/// Returns the node for a new volume. A replica needs all its volumes on one node, and its service may not exist yet. So
/// the node with most volumes of the namespace is preferred, and then this host.
async fn choose_node(client: &mut Client, listing: &Listing) -> Result<String, Failure> {
    let nodes = query::status(client, StatusQuery::nodes()).await?.nodes;
    let is_usable =
        |view: &&NodeView| view.readiness == NodeReadiness::Ready && view.node.scheduling.is_open();
    let here = this_node(client).await?.map(|node| node.to_string());
    let score = |name: &String| {
        let volumes = listing.volumes.iter().filter(|volume| volume.node == *name).count();
        (volumes, Some(name) == here.as_ref(), std::cmp::Reverse(name.clone()))
    };
    let best = nodes.iter().filter(is_usable).map(|view| view.node.info.name.to_string()).max_by_key(score);
    best.ok_or_else(|| Failure::new("no node is ready and takes replicas").help("see `wharf get nodes`"))
}

/// The archive of a folder, which a thread writes. An error of the thread takes the place of the end.
struct Archive {
    pipe: PipeReader,
    writer: Option<JoinHandle<Result<(), WriteError>>>,
}

impl Archive {
    fn start(source: PathBuf) -> io::Result<Archive> {
        let (pipe, output) = io::pipe()?;
        let write = move || write_folder(&source, output);
        Ok(Archive { pipe, writer: Some(thread::Builder::new().spawn(write)?) })
    }
}

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.pipe.read(buffer)?;
        match self.writer.take_if(|_| length == 0).map(JoinHandle::join) {
            None | Some(Ok(Ok(()))) => Ok(length),
            Some(Ok(Err(error))) => Err(explained(error)),
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

fn explained(error: WriteError) -> io::Error {
    let text = match &error {
        WriteError::Changed { .. } => format!("{error}; {STOP_WRITERS}"),
        WriteError::Io { path, source, .. } => match source.kind() {
            ErrorKind::PermissionDenied => format!("{} is not readable; {NEEDS_ROOT}", path.display()),
            ErrorKind::CrossesDevices => format!("{error} ({OTHER_FILE_SYSTEM})"),
            _ => return io::Error::other(error),
        },
    };
    io::Error::other(text)
}
