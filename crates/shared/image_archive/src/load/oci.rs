//! Reads `index.json`: the images of an archive and their names (OCI image layout and image index specifications).

use std::collections::{BTreeMap, BTreeSet, btree_map};

use super::manifests::{Found, follow, is_other_content, pick};
use super::names::{Entry, Names};
use super::{Candidate, LoadError, Source, parse_document, platform_name};
use crate::blob::Staged;
use crate::document::{Descriptor, DocumentKind, IndexDocument};
use crate::platforms::Platforms;
use image_name::Digest;
use image_name::TaggedName;

/// The full name, as written by containerd and Docker; the OCI name beside it may be only a tag.
const FULL_NAME: &str = "io.containerd.image.name";
const OCI_NAME: &str = "org.opencontainers.image.ref.name";
/// Marks buildkit's attestations and SBOMs, which are listed beside the images that they describe.
const REFERENCE_TYPE: &str = "vnd.docker.reference.type";

/// The limit for the total size of documents that are read to find the images of an archive; repeated documents count
/// each time. An archive with ten thousand images stays below it.
const MAX_DOCUMENTS_BYTES: u64 = 256 << 20;

/// Returns every container image that `index.json` lists, with its documents.
///
/// Other content is skipped, as the image index specification requires for unknown media types: signatures,
/// attestations, SBOMs, charts. An image that is incomplete or for another platform causes an error only if it is
/// selected.
pub(super) fn entries(
    source: &mut impl Source,
    platforms: Platforms,
) -> Result<Vec<Entry<Found>>, LoadError> {
    let file = "index.json";
    let Some(staged) = source.take(file)? else {
        return Err(LoadError::Missing { file: file.to_owned(), named_by: "the image layout".to_owned() });
    };
    let index: IndexDocument = parse_document(file, &staged)?;
    let source = &mut Bounded { source, left_bytes: MAX_DOCUMENTS_BYTES };
    let mut found: Vec<Entry<Found>> = Vec::new();
    let mut positions: BTreeMap<Vec<Digest>, usize> = BTreeMap::new();
    let mut skipped = None;
    for (names, descriptors) in groups(index.manifests) {
        let unknown = descriptors.first().filter(|_| descriptors.iter().all(Descriptor::has_unknown_type));
        let image = match (pick(source, file, &descriptors, None, 0, platforms), unknown) {
            (Err(error @ LoadError::TooManyDocuments), _) => return Err(error),
            (Err(error), None) if is_other_content(&error) => {
                skipped.get_or_insert(error);
                continue;
            }
            (Err(_), Some(Descriptor { digest, media_type, .. })) => {
                let (file, media_type) = (source.blob_path(digest), media_type.clone());
                skipped.get_or_insert(LoadError::NotAContainerImage { file, media_type });
                continue;
            }
            (image, _) => image,
        };
        let entry = Entry { names, digest: descriptors[0].digest.to_string(), image };
        let Ok(chosen) = &entry.image else {
            found.push(entry);
            continue;
        };
        // An image that is listed under two names is a single image.
        match positions.entry(chosen.iter().map(|one| one.manifest.digest.clone()).collect()) {
            btree_map::Entry::Occupied(same) => found[*same.get()].names.extend(entry.names),
            btree_map::Entry::Vacant(new) => {
                new.insert(found.len());
                found.push(entry);
            }
        }
    }
    // If an unnamed image can be loaded, unnamed ones that cannot are leftovers.
    if found.iter().any(|entry| entry.image.is_ok()) {
        found.retain(|entry| entry.image.is_ok() || !entry.names.is_empty());
    }
    match skipped {
        Some(skipped) if found.is_empty() => Err(skipped),
        Some(_) | None => Ok(found),
    }
}

/// Groups the entries by name, in their original order: entries with one name are the platforms of one image.
///
/// Unnamed entries are one image only if each is for a different platform.
fn groups(entries: Vec<Descriptor>) -> Vec<(Names, Vec<Descriptor>)> {
    let mut groups: Vec<(Names, Vec<Descriptor>)> = Vec::new();
    let mut positions: BTreeMap<[Option<String>; 2], usize> = BTreeMap::new();
    let mut unnamed: Vec<Descriptor> = Vec::new();
    for descriptor in entries.into_iter().filter(Descriptor::is_image) {
        let written = [FULL_NAME, OCI_NAME].map(|key| descriptor.annotation(key));
        let names = Names::of_annotations(written[0], written[1]);
        if names.is_empty() {
            unnamed.push(descriptor);
            continue;
        }
        let position = *positions.entry(written.map(|name| name.map(str::to_owned))).or_insert(groups.len());
        match groups.get_mut(position) {
            Some((_, group)) => group.push(descriptor),
            None => groups.push((names, vec![descriptor])),
        }
    }
    let platforms: BTreeSet<String> =
        unnamed.iter().filter_map(|entry| entry.platform.as_ref()).map(platform_name).collect();
    match platforms.len() == unnamed.len() && !unnamed.is_empty() {
        true => groups.push((Names::default(), unnamed)),
        false => groups.extend(unnamed.into_iter().map(|entry| (Names::default(), vec![entry]))),
    }
    groups
}

/// Follows the root document of an image, within the limit for reading documents.
pub fn follow_root(source: &mut impl Source, root: &Descriptor, platforms: Platforms) -> Found {
    follow(&mut Bounded { source, left_bytes: MAX_DOCUMENTS_BYTES }, "the registry", root, None, 0, platforms)
}

/// Limits the time for reading documents: a small archive can have nested indexes that all refer to the same large
/// documents.
#[derive(Debug)]
struct Bounded<'a, S> {
    source: &'a mut S,
    left_bytes: u64,
}

impl<S: Source> Source for Bounded<'_, S> {
    fn take(&mut self, path: &str) -> Result<Option<Staged>, LoadError> {
        let staged = self.source.take(path)?;
        // Opening and parsing a small document takes as long as reading this many bytes.
        let cost = staged.as_ref().map_or(0, |staged| staged.size).max(4 << 10);
        self.left_bytes = self.left_bytes.checked_sub(cost).ok_or(LoadError::TooManyDocuments)?;
        Ok(staged)
    }

    fn blob_path(&self, digest: &Digest) -> String {
        self.source.blob_path(digest)
    }
}

/// Copies the layers of the selected images, and returns the platforms of each image. The first one has the names.
///
/// Platforms without their layers are left out if others are complete: see [`Platforms::Present`].
pub(super) fn candidates(
    source: &mut impl Source,
    selected: Vec<(BTreeSet<TaggedName>, Found)>,
) -> Result<Vec<Vec<Candidate>>, LoadError> {
    let of_image = |(names, found): (BTreeSet<TaggedName>, Found)| {
        let (mut complete, mut missing) = (Vec::new(), LoadError::Empty);
        for chosen in found? {
            match chosen.candidate(source) {
                Err(error @ LoadError::Missing { .. }) => missing = error,
                candidate => complete.push(candidate?),
            }
        }
        complete.first_mut().ok_or(missing)?.names = names;
        Ok(complete)
    };
    selected.into_iter().map(of_image).collect()
}

impl Descriptor {
    /// Whether the media type is present, but not that of an index or a manifest.
    fn has_unknown_type(&self) -> bool {
        self.kind() == DocumentKind::Other && !self.media_type.is_empty()
    }

    pub fn is_image(&self) -> bool {
        let unknown = self.platform.as_ref().is_some_and(|platform| platform.os == "unknown");
        !unknown && self.annotation(REFERENCE_TYPE).is_none()
    }
}
