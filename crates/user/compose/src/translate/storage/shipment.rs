//! The way in which a file or folder of the project reaches the nodes: as values if it is small, or else as an image.

use std::path::Path;

use model::{
    CLUSTER_REGISTRY,
    value_set::{MAX_SET_BYTES, UNNAMED, is_key},
};

use crate::translate::value_sets::{Content, ContentError};
use crate::translate::{Context, names};
use crate::{FileError, Files, LocalFiles};

/// The most bytes that are copied into a volume as values. Such folders often have data, which should not fill the
/// state of the servers.
const MAX_PROJECT_FILE_BYTES: usize = 256 << 10;

pub(in crate::translate) enum Shipment {
    Values(Content),
    /// The tag of the reference is a hash of the files.
    Image {
        reference: String,
        files: LocalFiles,
    },
}

/// The use of the files on the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    Mounted,
    CopiedIntoVolume,
}

impl Shipment {
    /// The error is the reason why the files cannot be sent.
    pub(super) fn of(context: &Context<'_>, mut files: LocalFiles, used: Use) -> Result<Shipment, String> {
        let shown = names::relative(&files.path, &context.project.directory);
        // Databases refuse a folder with a placeholder.
        if !has_content(context.files, &files.path) {
            files.excluded.push(files.path.clone());
        }
        let limit = if used == Use::CopiedIntoVolume { MAX_PROJECT_FILE_BYTES } else { MAX_SET_BYTES };
        let fits =
            |it: &Content| it.bytes <= limit && it.metadata.keys().all(|key| key == UNNAMED || is_key(key));
        match Content::read_part(context.files, &files, &shown) {
            Ok(mut content) if fits(&content) => {
                let is_binary = || {
                    content
                        .values
                        .values()
                        .any(|value| value.0.contains(&0) || str::from_utf8(&value.0).is_err())
                };
                content.is_sensitive |= used == Use::CopiedIntoVolume && is_binary();
                Ok(Shipment::Values(content))
            }
            Err(ContentError::NotFound) => Ok(Shipment::Values(Content::default())),
            Err(error @ ContentError::Database) => Err(error.to_string()),
            Ok(_) | Err(ContentError::TooLarge | ContentError::Special(_) | ContentError::Unreadable(..)) => {
                let tag = context.files.fingerprint(&files).map_err(|error| error.to_string())?;
                let name = names::label_or_unnamed(&names::of_path(&shown));
                let reference = format!("{CLUSTER_REGISTRY}/{}/files/{name}:{tag}", context.namespace);
                Ok(Shipment::Image { reference, files })
            }
        }
    }

    /// Whether the source is missing, or has only folders and their placeholders.
    pub(super) fn is_blank(&self) -> bool {
        matches!(self, Shipment::Values(content) if content.values.keys().all(|key| LocalFiles::is_placeholder(key)))
    }
}

/// Whether a path is a file, or a folder with more than placeholders. One that cannot be read probably has content.
pub(super) fn has_content(files: &dyn Files, path: &Path) -> bool {
    match files.list(path) {
        Ok(names) => !names.iter().all(|name| LocalFiles::is_placeholder(name)),
        Err(error) => error != FileError::NotFound,
    }
}
