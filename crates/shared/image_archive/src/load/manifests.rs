//! Follows indexes to the manifests of the wanted platforms, and verifies their documents. Start at [`follow`].

use std::collections::{BTreeMap, BTreeSet};

use image_name::Digest;

use super::{Candidate, LoadError, Source, check_config, parse_document, platform_name};
use crate::blob::{MAX_DOCUMENT_BYTES, Staged};
use crate::document::{ConfigDocument, Descriptor, DocumentKind, ListOrManifest, OCI_MANIFEST, Platform};
use crate::platforms::{Platforms, rank};

/// The largest nesting depth of indexes. An index inside an index is allowed and occurs in practice, deeper nesting
/// does not.
const MAX_DEPTH: u32 = 4;

/// The number of entries that are tried until one is a container image. Those for this platform are tried first, so
/// usually the first one matches. Exceptions are attestations without a platform that are listed before it.
const MAX_TRIED_ENTRIES: usize = 8;

/// The selected platforms of an image: at least one, and each only once.
pub type Found = Result<Vec<Chosen>, LoadError>;

/// The verified documents of one platform of an image. Its layers are not copied yet.
#[derive(Debug)]
pub struct Chosen {
    /// The path of the manifest, for messages.
    file: String,
    pub manifest: Staged,
    pub media_type: String,
    pub config: Staged,
    pub document: ConfigDocument,
    /// The layers; their number and order match the diff ids of the configuration.
    pub layers: Vec<Descriptor>,
    pub picked_from: Option<Digest>,
    pub platform: image_name::Platform,
    /// The indexes that lead to the manifest.
    lists: Vec<Staged>,
}

impl Chosen {
    /// Returns an image with the documents alone, without a name.
    pub fn without_layers(self) -> Candidate {
        Candidate {
            names: BTreeSet::new(),
            layers: Vec::new(),
            arriving_bytes: self.layers.iter().map(|layer| layer.size).sum(),
            manifest: self.manifest,
            media_type: self.media_type,
            config: self.config,
            created: self.document.created,
            picked_from: self.picked_from,
            lists: self.lists,
            variant: self.document.variant,
            platform: self.platform,
        }
    }

    pub(super) fn candidate(self, source: &mut impl Source) -> Result<Candidate, LoadError> {
        let layers = self.layers.iter().map(|layer| Ok(take_blob(source, &self.file, layer)?.1));
        let layers = layers.collect::<Result<_, LoadError>>()?;
        Ok(Candidate { layers, arriving_bytes: 0, ..self.without_layers() })
    }
}

/// Selects one entry for each wanted platform, and follows it to its manifest.
pub(super) fn pick(
    source: &mut impl Source,
    file: &str,
    entries: &[Descriptor],
    picked_from: Option<&Digest>,
    depth: u32,
    platforms: Platforms,
) -> Found {
    if depth > MAX_DEPTH {
        return Err(LoadError::TooDeep { file: file.to_owned() });
    }
    let mut images: Vec<&Descriptor> = entries.iter().filter(|entry| entry.is_image()).collect();
    // A single entry needs no platform; the configuration is checked in any case.
    if images.len() > 1 {
        let all = offered(&images);
        images.retain(|entry| preference(entry.platform.as_ref(), platforms) < Preference::Foreign);
        if images.is_empty() {
            return Err(platforms.refuse(all));
        }
        images.sort_by_key(|entry| preference(entry.platform.as_ref(), platforms));
    }
    let most = if platforms == Platforms::Host { 1 } else { image_name::Platform::MAX_PER_IMAGE };
    let (mut found, mut skipped) = (BTreeMap::new(), LoadError::Empty);
    for entry in images.into_iter().take(MAX_TRIED_ENTRIES * most) {
        let is_known =
            entry.platform.as_ref().and_then(Platform::parsed).is_some_and(|one| found.contains_key(&one));
        if is_known || found.len() >= most {
            continue;
        }
        match follow(source, file, entry, picked_from, depth, platforms) {
            // An attestation without a platform, which is listed beside the image.
            Err(error) if is_other_content(&error) => skipped = error,
            Err(error @ LoadError::Missing { .. }) if platforms == Platforms::Present => skipped = error,
            chosen => {
                for one in chosen? {
                    found.entry(one.platform.clone()).or_insert(one);
                }
            }
        }
    }
    if found.is_empty() { Err(skipped) } else { Ok(found.into_values().collect()) }
}

/// How well a platform is suited; the first variant is the best. An entry without a platform may match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Preference {
    /// With the rank of its variant.
    Wanted((u32, u32)),
    Unspecified,
    Foreign,
}

fn preference(platform: Option<&Platform>, platforms: Platforms) -> Preference {
    let Some(platform) = platform else { return Preference::Unspecified };
    if !platform.parsed().is_some_and(|platform| platforms.includes(&platform)) {
        return Preference::Foreign;
    }
    Preference::Wanted(rank(platform.variant.as_deref()))
}

fn offered(entries: &[&Descriptor]) -> String {
    let mut names: Vec<String> =
        entries.iter().filter_map(|entry| entry.platform.as_ref()).map(platform_name).collect();
    names.sort();
    names.dedup();
    names.join(", ")
}

/// Follows a descriptor to the manifests of the wanted platforms. `picked_from` is the index that contains the descriptor.
pub fn follow(
    source: &mut impl Source,
    named_by: &str,
    descriptor: &Descriptor,
    picked_from: Option<&Digest>,
    depth: u32,
    platforms: Platforms,
) -> Found {
    if descriptor.size > MAX_DOCUMENT_BYTES {
        // The document is not even copied: content of an unknown type can be a disk image.
        return Err(LoadError::DocumentTooLarge { file: source.blob_path(&descriptor.digest) });
    }
    let (file, staged) = take_blob(source, named_by, descriptor)?;
    let document: ListOrManifest = parse_document(&file, &staged)?;
    match (descriptor.kind(), document.manifests, document.config, document.layers) {
        // Without a media type, the content decides.
        (DocumentKind::Index | DocumentKind::Other, Some(entries), None, None) => {
            let list = picked_from.unwrap_or(&descriptor.digest);
            let mut chosen = pick(source, &file, &entries, Some(list), depth + 1, platforms)?;
            chosen.iter_mut().for_each(|one| one.lists.push(staged.clone()));
            Ok(chosen)
        }
        (DocumentKind::Manifest | DocumentKind::Other, None, Some(config), Some(layers)) => {
            let media_type = match descriptor.kind() {
                DocumentKind::Manifest => descriptor.media_type.clone(),
                DocumentKind::Index | DocumentKind::Other => OCI_MANIFEST.to_owned(),
            };
            let listed = descriptor.platform.as_ref().and_then(Platform::parsed);
            let mut chosen =
                image(source, &file, (staged, media_type), &config, layers, (listed, platforms))?;
            // Some builders state the variant only in the index.
            let listed = descriptor.platform.as_ref().and_then(|platform| platform.variant.clone());
            chosen.document.variant = listed.or(chosen.document.variant);
            Ok(vec![Chosen { picked_from: picked_from.cloned(), ..chosen }])
        }
        // The document is neither an index nor a manifest, or both, which two readers could interpret differently.
        _ => Err(LoadError::NotAContainerImage { file, media_type: descriptor.media_type.clone() }),
    }
}

/// Reads and checks the documents of an image. Callers check its layers when they copy them.
///
/// `listed` is the platform that an index states. It applies if the configuration has none.
fn image(
    source: &mut impl Source,
    file: &str,
    (manifest, media_type): (Staged, String),
    config: &Descriptor,
    layers: Vec<Descriptor>,
    (listed, platforms): (Option<image_name::Platform>, Platforms),
) -> Result<Chosen, LoadError> {
    if !config.is_config() {
        let media_type = config.media_type.clone();
        return Err(LoadError::NotAContainerImage { file: file.to_owned(), media_type });
    }
    // cosign signatures and attestations have an image configuration, too.
    if let Some(first) = layers.first()
        && !layers.iter().any(Descriptor::is_like_layer)
    {
        let media_type = first.media_type.clone();
        return Err(LoadError::NotAContainerImage { file: file.to_owned(), media_type });
    }
    if let Some(layer) = layers.iter().find(|layer| !layer.is_layer()) {
        let (file, media_type) = (file.to_owned(), layer.media_type.clone());
        return Err(LoadError::UnknownLayer { file, layer: layer.digest.clone(), media_type });
    }
    let (config_file, config) = take_blob(source, file, config)?;
    let mut document: ConfigDocument = parse_document(&config_file, &config)?;
    if let Some(listed) = listed.filter(|_| document.architecture.is_empty()) {
        document.architecture = listed.architecture().to_owned();
    }
    Ok(Chosen {
        platform: check_config(file, &document, layers.len(), platforms)?,
        file: file.to_owned(),
        manifest,
        media_type,
        config,
        document,
        layers,
        picked_from: None,
        lists: Vec::new(),
    })
}

/// Returns the file of a descriptor after comparing its digest and size.
fn take_blob(
    source: &mut impl Source,
    named_by: &str,
    descriptor: &Descriptor,
) -> Result<(String, Staged), LoadError> {
    let file = source.blob_path(&descriptor.digest);
    let Some(staged) = source.take(&file)? else {
        return Err(LoadError::Missing { file, named_by: named_by.to_owned() });
    };
    if staged.size != descriptor.size {
        return Err(LoadError::WrongSize { file, expected: descriptor.size, found: staged.size });
    }
    if staged.digest != descriptor.digest {
        let expected = descriptor.digest.clone();
        return Err(LoadError::WrongDigest { file, expected, found: staged.digest });
    }
    Ok((file, staged))
}

/// Whether an entry is not a container image at all, as opposed to an invalid one.
pub(super) fn is_other_content(error: &LoadError) -> bool {
    matches!(error, LoadError::NotAContainerImage { .. } | LoadError::Empty)
}
