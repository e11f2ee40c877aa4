//! The manifest of the last export of each built image, in the user's cache folder.
//!
//! An export reads and hashes the whole image, which takes seconds. It is unnecessary if the builder returns the same id
//! again, because ids are digests of the content, and if the cluster still has all parts. The files may be deleted at any
//! time, and failures to read or write them only cost an export.

use std::{env, fs, path::PathBuf};

use image_archive::document::{self, Manifest};
use model::Digest;

/// The end of the first line of a file, after the id.
const LARGE_CHANGE: &str = " large";

pub(super) struct Export {
    pub id: String,
    pub manifest: Vec<u8>,
    /// Whether a fifth of the image was new. Builders compress what they push, so a whole export is faster then.
    pub was_large_change: bool,
}

pub(super) fn find(image: &str) -> Option<Export> {
    let text = fs::read_to_string(path(image)?).ok()?;
    let (line, manifest) = text.split_once('\n')?;
    let id = line.trim_end_matches(LARGE_CHANGE).to_owned();
    Some(Export { id, manifest: manifest.into(), was_large_change: line.ends_with(LARGE_CHANGE) })
}

pub(super) fn remember(image: &str, id: &str, manifest: &[u8]) {
    let Some(path) = path(image) else { return };
    let is_large = find(image).is_some_and(|last| is_large_change(&last.manifest, manifest));
    let line = format!("{id}{}\n", if is_large { LARGE_CHANGE } else { "" });
    let _ = path.parent().map(fs::create_dir_all);
    let _ = fs::write(path, [line.as_bytes(), manifest].concat());
}

fn is_large_change(before: &[u8], after: &[u8]) -> bool {
    let [before, after] =
        [before, after].map(|it| document::parse::<Manifest>(it).map(|it| it.layers).unwrap_or_default());
    let new = after.iter().filter(|layer| before.iter().all(|it| it.digest != layer.digest));
    5 * new.map(|it| it.size).sum::<u64>() > after.iter().map(|it| it.size).sum()
}

fn path(image: &str) -> Option<PathBuf> {
    let folder = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = folder("XDG_CACHE_HOME").or_else(|| Some(folder("HOME")?.join(".cache")))?;
    Some(cache.join("wharf/builds").join(Digest::of(image.as_bytes()).hex()))
}
