//! All examples in `manifests/` work unchanged, including those in its manual.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tests::{Cluster, cluster::output_with_stdin};

#[test]
fn all_examples_become_healthy() {
    let manifests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../manifests");
    let cluster = Cluster::start();
    // The manual sets the value of this secret before its example.
    let value = cluster.folder().join("value");
    fs::write(&value, "correct horse").expect("a file");
    let value = fs::File::open(value).expect("the file");
    let set = output_with_stdin(&mut cluster.command(&["secret", "set", "db-password"]), value.into());
    assert_eq!(set.code, 0, "{set:#?}");
    let mut examples = examples_of(&manifests.join("README.md"), cluster.folder());
    for entry in fs::read_dir(&manifests).expect("the examples") {
        examples.push(entry.expect("an example").path());
    }
    examples.retain(|path| path.extension().is_none_or(|extension| extension != "md"));
    for path in &examples {
        let name = path.display().to_string();
        let output = cluster.wharf(&["apply", "--wait", "--timeout", "2m", "-f", &name]);
        assert_eq!(output.code, 0, "{name}: {output:#?}\n{}", cluster.log("agent.log"));
        let deleted = cluster.wharf(&["delete", "-f", &name]);
        assert_eq!(deleted.code, 0, "{name}: {deleted:#?}");
    }
    assert!(examples.len() >= 5, "three in the manual, hello.yaml and warehouse/: {examples:?}");
    cluster.end();
}

/// Writes each YAML block of a document to a file of its own.
fn examples_of(document: &Path, folder: &Path) -> Vec<PathBuf> {
    let text = fs::read_to_string(document).expect("the manual");
    let blocks = text.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let files = blocks.enumerate().map(|(index, block)| {
        let file = folder.join(format!("example-{index}.yaml"));
        fs::write(&file, block).expect("a manifest");
        file
    });
    files.collect()
}
