//! Golden files: inputs with their expected outputs.
//!
//! `UPDATE_EXPECT=1 cargo test -p manifest` updates them. Review the differences before committing them.

use std::{fs, path::Path, path::PathBuf};

/// Returns the files with an extension in a folder of this crate, sorted by name.
pub(crate) fn files(folder: impl AsRef<Path>, ending: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let entries = fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|found| found == ending));
    files.sort();
    files
}

pub(crate) fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

pub(crate) fn name(file: &Path) -> &str {
    file.file_name().and_then(|name| name.to_str()).unwrap()
}

/// Compares an output with a golden file, or updates the file if `UPDATE_EXPECT` is set.
pub(crate) fn compare(golden: &Path, actual: &str) {
    expect_test::expect_file![golden].assert_eq(actual);
}
