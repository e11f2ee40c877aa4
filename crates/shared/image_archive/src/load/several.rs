//! Identifies loaded images, of which each may have several platforms.
//!
//! One index identifies such an image. It is the index of the archive if that lists exactly the loaded platforms.
//! Otherwise a new one is created, which is the same for the same manifests.

use std::collections::BTreeSet;

use super::{Candidate, Image, LoadError, Loaded, check_names, describe, parse_document, stage_json};
use crate::blob::{Staged, Staging};
use crate::document::{Descriptor, IndexDocument, OCI_INDEX, Platform};

/// Returns the digests and files of images. Each consists of its platforms, of which the first has the names.
pub(super) fn identify(images: Vec<Vec<Candidate>>, staging: &mut Staging) -> Result<Loaded, LoadError> {
    let (mut loaded, mut all) = (Vec::new(), Vec::new());
    for mut platforms in images {
        let mut named: Vec<Image> = platforms.iter().flat_map(Candidate::images).collect();
        if platforms.len() > 1 {
            let index = match own_index(&platforms)? {
                Some(index) => index,
                None => stage_json(staging, &new_index(&platforms))?,
            };
            named.iter_mut().for_each(|image| image.digest = index.digest.clone());
            platforms.iter_mut().for_each(|one| one.lists = vec![index.clone()]);
        }
        loaded.extend(named);
        all.extend(platforms);
    }
    check_names(&all)?;
    Ok(Loaded { images: loaded, candidates: all })
}

/// Returns the index in the archive whose images are exactly these manifests.
fn own_index(platforms: &[Candidate]) -> Result<Option<Staged>, LoadError> {
    let Some(index) = platforms.first().and_then(|first| first.lists.first()) else { return Ok(None) };
    let document: IndexDocument = parse_document("the index", index)?;
    let listed = document.manifests.iter().filter(|entry| entry.is_image()).map(|entry| &entry.digest);
    let loaded: BTreeSet<_> = platforms.iter().map(|one| &one.manifest.digest).collect();
    Ok((listed.collect::<BTreeSet<_>>() == loaded).then(|| index.clone()))
}

fn new_index(platforms: &[Candidate]) -> IndexDocument {
    let entry = |one: &Candidate| Descriptor {
        platform: Some(Platform {
            architecture: one.platform.architecture().to_owned(),
            os: "linux".to_owned(),
            variant: one.variant.clone(),
        }),
        ..describe(&one.media_type, &one.manifest)
    };
    IndexDocument {
        schema_version: 2,
        media_type: OCI_INDEX.to_owned(),
        manifests: platforms.iter().map(entry).collect(),
    }
}
