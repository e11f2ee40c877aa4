//! Reads `manifest.json` of a Docker archive.
//!
//! Such an archive has no registry manifest, so one is created from the configuration and the layers as they are in the
//! archive. The same archive therefore always gives the same image. Its digest differs from the one in a registry,
//! because the compression differs.

use std::collections::BTreeSet;

use image_name::TaggedName;
use serde::Deserialize;

use super::names::{self, Names};
use super::{Candidate, LoadError, Source, check_config, describe, parse_document, stage_json};
use crate::blob::{Staged, Staging};
use crate::compression::{Compression, sniff};
use crate::document::{ConfigDocument, Manifest, OCI_CONFIG, OCI_LAYER, OCI_MANIFEST};
use crate::io_error::At;
use crate::platforms::Platforms;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Image {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
}

/// Returns every image of the archive. An image that is incomplete or for another platform causes an error only if it
/// is selected.
pub(super) fn entries(
    source: &mut impl Source,
    staging: &mut Staging,
    platforms: Platforms,
) -> Result<Vec<names::Entry<Result<Candidate, LoadError>>>, LoadError> {
    let file = "manifest.json";
    let Some(staged) = source.take(file)? else {
        return Err(LoadError::Missing { file: file.to_owned(), named_by: "the archive".to_owned() });
    };
    let images: Vec<Image> = parse_document(file, &staged)?;
    let entry = |image: Image| {
        let mut names = Names::default();
        image.repo_tags.iter().flatten().for_each(|name| names.extend(Names::complete(name)));
        let digest = image.config.clone();
        names::Entry { names, digest, image: candidate(source, staging, file, image, platforms) }
    };
    Ok(images.into_iter().map(entry).collect())
}

pub(super) fn candidates(
    selected: Vec<(BTreeSet<TaggedName>, Result<Candidate, LoadError>)>,
) -> Result<Vec<Candidate>, LoadError> {
    selected.into_iter().map(|(names, image)| Ok(Candidate { names, ..image? })).collect()
}

fn candidate(
    source: &mut impl Source,
    staging: &mut Staging,
    named_by: &str,
    image: Image,
    platforms: Platforms,
) -> Result<Candidate, LoadError> {
    let config = take(source, named_by, &image.config)?;
    let document: ConfigDocument = parse_document(&image.config, &config)?;
    let paths = image.layers.unwrap_or_default();
    let platform = check_config(named_by, &document, paths.len(), platforms)?;
    let mut layers = Vec::with_capacity(paths.len());
    let mut descriptors = Vec::with_capacity(paths.len());
    for (path, diff_id) in paths.iter().zip(&document.rootfs.diff_ids) {
        let layer = take(source, named_by, path)?;
        let (compression, _) = sniff(layer.open()?).at("read", &layer.path)?;
        // Uncompressed layers can be verified now; the others are verified when they are unpacked.
        if compression == Compression::Plain && layer.digest != *diff_id {
            let (expected, found) = (diff_id.clone(), layer.digest);
            return Err(LoadError::WrongDigest { file: path.clone(), expected, found });
        }
        descriptors.push(describe(&format!("{OCI_LAYER}{}", compression.suffix()), &layer));
        layers.push(layer);
    }
    let manifest = Manifest {
        schema_version: 2,
        media_type: OCI_MANIFEST.to_owned(),
        config: describe(OCI_CONFIG, &config),
        layers: descriptors,
    };
    Ok(Candidate {
        names: BTreeSet::new(),
        manifest: stage_json(staging, &manifest)?,
        media_type: OCI_MANIFEST.to_owned(),
        config,
        layers,
        arriving_bytes: 0,
        created: document.created,
        picked_from: None,
        lists: Vec::new(),
        variant: document.variant,
        platform,
    })
}

fn take(source: &mut impl Source, named_by: &str, path: &str) -> Result<Staged, LoadError> {
    let missing = || LoadError::Missing { file: path.to_owned(), named_by: named_by.to_owned() };
    source.take(path)?.ok_or_else(missing)
}
