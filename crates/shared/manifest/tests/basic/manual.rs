//! `manifests/README.md`: its reference is up to date, and its examples are valid.

use std::path::{Path, PathBuf};

use crate::golden;

/// The reference follows this line, up to the end of the file.
const MARKER: &str = "<!-- From here on, `UPDATE_EXPECT=1 cargo test -p manifest` writes this file. -->\n";

fn readme() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../manifests/README.md")
}

#[test]
fn reference_names_every_field_of_the_description() {
    let text = golden::read(&readme());
    let (introduction, _) = text.split_once(MARKER).unwrap_or_else(|| panic!("{MARKER:?} is missing"));
    let expected = format!("{introduction}{MARKER}\n{}", manifest::manual());
    golden::compare(&readme(), &expected);
}

#[test]
fn examples_of_the_manual_are_valid_manifests() {
    let text = golden::read(&readme());
    let examples: Vec<&str> =
        text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(examples.len() >= 3, "{examples:#?}");
    for example in examples {
        manifest::parse("README.md", example).unwrap_or_else(|errors| panic!("{errors}"));
    }
}
