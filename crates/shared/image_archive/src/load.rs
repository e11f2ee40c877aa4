//! Reads images from a stream or a directory.
//!
//! All variants have the same steps. The files are copied into a staging area and hashed. The documents define
//! which files belong to which image, and every digest and size is compared. An archive with several images is
//! loaded completely or not at all.
//!
//! Start at [`read_archive`]. `oci` and `docker` parse the two kinds of documents, and `names` selects images.

mod archive;
mod docker;
mod flat;
mod import;
mod layout;
pub mod manifests;
mod names;
pub mod oci;
mod several;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use image_name::{Digest, ReferenceError, TaggedName};
use serde::Serialize;
use tarball::{TarError, shown};

use crate::blob::{StageError, Staged, Staging, read_document};
use crate::document::{self, ConfigDocument, Descriptor, Platform, host_architecture};
use crate::io_error::IoError;
use crate::platforms::Platforms;
use flat::Flat;
use names::Request;

pub use import::{FileContent, FileEntry, build};

/// The largest number of layers. Overlayfs supports 500 (OVL_MAX_STACK in fs/overlayfs/params.h). One is reserved for
/// inherited attributes (see `inherited`), and one for a layer that callers add below all images.
const MAX_LAYERS: usize = 498;
/// The most bytes that are read after the last file of an archive. tar pads archives to records of 10 KiB by default.
const MAX_PADDING_BYTES: u64 = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the archive is unreadable{}; make it again", seen_of(after))]
    Archive { after: Option<String>, source: TarError },
    #[error(
        "this is neither an OCI nor a Docker image archive: it has no index.json and no manifest.json, but {holds}. Use \
         the output of \"skopeo copy\", \"buildah push\", \"podman save\" or \"docker save\""
    )]
    NotAnImage { holds: String },
    #[error("{} is not an OCI image layout: it has no index.json", path.display())]
    NotALayout { path: PathBuf },
    #[error(
        "{file} is missing, although {named_by} names it; the image was copied incompletely: copy it again"
    )]
    Missing { file: String, named_by: String },
    #[error(
        "{file} has digest {found} where {expected} is expected; it was damaged on the way: copy it again"
    )]
    WrongDigest { file: String, expected: Digest, found: Digest },
    #[error(
        "{file} has {found} bytes where {expected} are expected; it was damaged on the way: copy it again"
    )]
    WrongSize { file: String, expected: u64, found: u64 },
    #[error("{file} cannot be understood; the image is invalid")]
    BadDocument { file: String, source: serde_json::Error },
    #[error("{file} is too large for a document (more than 8 MiB); the image is invalid")]
    DocumentTooLarge { file: String },
    #[error(
        "{file} is of type {:?}, which is not a container image; only OCI and Docker v2 images are loaded",
        shown(media_type.as_bytes())
    )]
    NotAContainerImage { file: String, media_type: String },
    #[error(
        "{file}: its layer {layer} is of type {:?}; only tar, gzip and zstd layers can be unpacked",
        shown(media_type.as_bytes())
    )]
    UnknownLayer { file: String, layer: Digest, media_type: String },
    #[error("{file} lists {layers} layers but its configuration {diff_ids}; the image is invalid")]
    LayerCount { file: String, layers: usize, diff_ids: usize },
    #[error(
        "the image is for {}, but this node is linux/{}; get the image for this architecture",
        shown(offered.as_bytes()),
        host_architecture()
    )]
    WrongPlatform { offered: String },
    #[error("the image is for {}, but nodes run only images for Linux", shown(offered.as_bytes()))]
    NotLinux { offered: String },
    #[error(
        "the documents in the archive refer to each other so often that reading them takes too long; valid images do not"
    )]
    TooManyDocuments,
    #[error("{file} is nested deeper than any image index is")]
    TooDeep { file: String },
    #[error("the image has no name in the archive; give it one with --name")]
    Unnamed,
    #[error(
        "the archive has several images, but no names for them ({}); copy the one that you need into an archive of its own",
        digests.join(", ")
    )]
    SeveralUnnamed { digests: Vec<String> },
    #[error("the archive has only {} and no repository; {}", tags_of(tags), name_for(tags))]
    TagsAlone { tags: Vec<String> },
    #[error(
        "no image in the archive is called {name}; it has {images} images: {}. Give one of these names, or none to load all",
        choices.join(", ")
    )]
    NoSuchName { name: TaggedName, images: usize, choices: Vec<String> },
    #[error("the archive has no image in it")]
    Empty,
    #[error(
        "the archive holds more than {limit_bytes} bytes; if that is right, raise the limit of the image store"
    )]
    TooLarge { limit_bytes: u64 },
    #[error("the archive has more than {limit} files; no image archive is made of so many")]
    TooManyFiles { limit: usize },
    #[error("the names in the archive take more than {limit_bytes} bytes; no image archive has such names")]
    NamesTooLong { limit_bytes: usize },
    #[error(
        "{file} lists {layers} layers, but a container can have no more than {limit}; build the image with fewer",
        limit = MAX_LAYERS
    )]
    TooManyLayers { file: String, layers: usize },
    #[error(
        "the archive has two images called {name}; give it one image of that name, or load them one by one"
    )]
    NameTwice { name: TaggedName },
    #[error("file {path:?} of the image to build: {problem}")]
    BadFile { path: String, problem: &'static str },
    #[error(transparent)]
    Fetch(io::Error),
    #[error("cannot read {path}")]
    Source { path: String, source: io::Error },
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    #[error(transparent)]
    Io(#[from] IoError),
}

fn seen_of(after: &Option<String>) -> String {
    after.as_ref().map(|path| format!(" after {path:?}")).unwrap_or_default()
}

fn tags_of(tags: &[String]) -> String {
    match tags {
        [tag] => format!("the tag {tag:?} for the image"),
        several => format!("the tags {} for its images", several.join(", ")),
    }
}

fn name_for(tags: &[String]) -> String {
    match tags {
        [tag] => format!("give it a name, such as --name REPOSITORY:{tag}"),
        [first, ..] => format!("load them with --name REPOSITORY, or one with --name REPOSITORY:{first}"),
        [] => "give it a name with --name".to_owned(),
    }
}

/// The files of an image. Paths are relative, with single slashes.
pub trait Source {
    /// Returns a staged copy of a file, or `None` if there is no such file.
    fn take(&mut self, path: &str) -> Result<Option<Staged>, LoadError>;

    /// Returns the path at which a file with this digest would be.
    fn blob_path(&self, digest: &Digest) -> String {
        format!("blobs/sha256/{}", digest.hex())
    }
}

/// An image whose files are all staged and verified.
#[derive(Debug)]
pub struct Candidate {
    pub names: BTreeSet<TaggedName>,
    pub manifest: Staged,
    pub media_type: String,
    config: Staged,
    layers: Vec<Staged>,
    /// The compressed size of layers that are not staged, because they are unpacked while they are received.
    arriving_bytes: u64,
    pub created: Option<String>,
    pub picked_from: Option<Digest>,
    /// The indexes that lead to the manifest, the outermost last.
    pub lists: Vec<Staged>,
    pub variant: Option<String>,
    pub platform: image_name::Platform,
}

/// The verified images of an archive. Their files are in a staging area.
#[derive(Debug)]
pub struct Loaded {
    /// One for each name. An image with several selected platforms has the digest of an index that lists them.
    pub images: Vec<Image>,
    /// One for each platform of each image.
    pub candidates: Vec<Candidate>,
}

/// A named image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The normalised name, such as `busybox:latest`.
    pub name: String,
    /// The digest of the manifest, which identifies the image.
    pub digest: Digest,
    /// The total size of manifest, configuration and stored layers.
    pub size_bytes: u64,
    /// The creation time from the image's configuration (RFC 3339); reproducible images often have none.
    pub created: Option<String>,
}

/// Reads the images of an OCI or Docker archive. The format and the compression are detected by content.
///
/// Without `name`, all named images are read. `name` selects one of them, or renames the only one; see `load/names.rs`.
pub fn read_archive(
    mut input: impl Read,
    name: Option<&str>,
    platforms: Platforms,
    staging: &mut Staging,
) -> Result<Loaded, LoadError> {
    let request = name.map(Request::parse).transpose()?;
    let mut files = archive::read(&mut input, staging)?;
    // A program that is still writing the padding to a pipe would get SIGPIPE. The archive is complete in any case.
    let _ = io::copy(&mut input.take(MAX_PADDING_BYTES), &mut io::sink());
    // Docker writes both kinds of documents; the OCI documents contain more.
    let images = if files.has("index.json") {
        let selected = names::select(oci::entries(&mut files, platforms)?, request.as_ref(), None)?;
        oci::candidates(&mut files, selected)?
    } else if let Some(mut files) = Flat::open(&mut files)? {
        let selected = names::select(files.entries(platforms)?, request.as_ref(), None)?;
        oci::candidates(&mut files, selected)?
    } else if files.has("manifest.json") {
        let entries = docker::entries(&mut files, staging, platforms)?;
        let candidates = docker::candidates(names::select(entries, request.as_ref(), None)?)?;
        candidates.into_iter().map(|only| vec![only]).collect()
    } else {
        return Err(LoadError::NotAnImage { holds: files.summary() });
    };
    several::identify(images, staging)
}

/// Reads the images of an OCI image layout directory, like [`read_archive`].
///
/// The name of the directory is the repository for images that only have a tag.
pub fn read_layout(
    dir: &Path,
    name: Option<&str>,
    platforms: Platforms,
    staging: &mut Staging,
) -> Result<Loaded, LoadError> {
    let request = name.map(Request::parse).transpose()?;
    let mut files = layout::LayoutDir::open(dir, staging)?;
    let (entries, repository) = (oci::entries(&mut files, platforms)?, layout::repository(dir));
    let selected = names::select(entries, request.as_ref(), repository.as_deref())?;
    several::identify(oci::candidates(&mut files, selected)?, staging)
}

impl Candidate {
    pub fn total_bytes(&self) -> u64 {
        let staged = self.layers.iter().map(|layer| layer.size).sum::<u64>();
        self.manifest.size + self.config.size + staged + self.arriving_bytes
    }

    /// Returns all staged files of the image.
    fn parts(&self) -> impl Iterator<Item = &Staged> {
        [&self.manifest, &self.config].into_iter().chain(&self.layers).chain(&self.lists)
    }

    fn images(&self) -> Vec<Image> {
        let image = |name: &TaggedName| Image {
            name: name.to_string(),
            digest: self.manifest.digest.clone(),
            size_bytes: self.total_bytes(),
            created: self.created.clone(),
        };
        self.names.iter().map(image).collect()
    }
}

/// Returns the staged files of images, one for each digest.
pub fn distinct_parts(candidates: &[Candidate]) -> Vec<&Staged> {
    let parts = candidates.iter().flat_map(Candidate::parts).map(|staged| (&staged.digest, staged));
    parts.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Checks that no two different images have the same name.
fn check_names(candidates: &[Candidate]) -> Result<(), LoadError> {
    let mut holders: BTreeMap<&TaggedName, &Digest> = BTreeMap::new();
    for candidate in candidates {
        for name in &candidate.names {
            let holder = *holders.entry(name).or_insert(&candidate.manifest.digest);
            if *holder != candidate.manifest.digest {
                return Err(LoadError::NameTwice { name: name.clone() });
            }
        }
    }
    Ok(())
}

fn parse_document<T: serde::de::DeserializeOwned>(file: &str, staged: &Staged) -> Result<T, LoadError> {
    let too_large = || LoadError::DocumentTooLarge { file: file.to_owned() };
    let bytes = read_document(&staged.path)?.ok_or_else(too_large)?;
    document::parse(&bytes).map_err(|source| LoadError::BadDocument { file: file.to_owned(), source })
}

/// Checks the configuration of an image, independently of its format, and returns its platform.
fn check_config(
    file: &str,
    config: &ConfigDocument,
    layers: usize,
    platforms: Platforms,
) -> Result<image_name::Platform, LoadError> {
    let diff_ids = config.rootfs.diff_ids.len();
    if layers != diff_ids {
        return Err(LoadError::LayerCount { file: file.to_owned(), layers, diff_ids });
    }
    if layers > MAX_LAYERS {
        return Err(LoadError::TooManyLayers { file: file.to_owned(), layers });
    }
    let os = if config.os.is_empty() { "linux" } else { &config.os };
    let platform = config.platform().filter(|platform| platforms.includes(platform));
    platform.ok_or_else(|| platforms.refuse(format!("{os}/{}", config.architecture)))
}

pub fn stage_error(error: StageError, path: &str) -> LoadError {
    match error {
        StageError::Input(source) => LoadError::Source { path: path.to_owned(), source },
        StageError::Disk(error) => LoadError::Io(error),
        StageError::TooLarge { limit_bytes } => LoadError::TooLarge { limit_bytes },
    }
}

fn platform_name(platform: &Platform) -> String {
    let variant = platform.variant.as_ref().map(|variant| format!("/{variant}")).unwrap_or_default();
    format!("{}/{}{variant}", platform.os, platform.architecture)
}

/// Writes a document that the store itself creates.
fn stage_json(staging: &mut Staging, document: &impl Serialize) -> Result<Staged, LoadError> {
    let file = || "a document of the image".to_owned();
    let bytes =
        serde_json::to_vec(document).map_err(|source| LoadError::BadDocument { file: file(), source })?;
    staging.add(&bytes[..]).map_err(|error| stage_error(error, &file()))
}

pub fn describe(media_type: &str, staged: &Staged) -> Descriptor {
    Descriptor {
        media_type: media_type.to_owned(),
        digest: staged.digest.clone(),
        size: staged.size,
        platform: None,
        annotations: BTreeMap::new(),
    }
}
