//! Warnings: they state the value and the fix, and do not change what is read.

use manifest::Style;

use crate::golden;

#[test]
fn warns_of_values_that_are_probably_not_meant() {
    for file in golden::files("tests/suspicious", "yaml") {
        let manifests = manifest::parse(golden::name(&file), &golden::read(&file));
        let manifests = manifests.unwrap_or_else(|errors| panic!("{errors}"));
        let shown = manifest::render_warnings(&manifests.warnings, &Style::PLAIN);
        golden::compare(&file.with_extension("txt"), &shown);
    }
}

#[test]
fn examples_and_ordinary_texts_cause_no_warning() {
    let files = ["tests/good", "../../../manifests", "../../../manifests/warehouse"];
    for file in files.into_iter().flat_map(|folder| golden::files(folder, "yaml")) {
        let manifests = manifest::parse(golden::name(&file), &golden::read(&file)).unwrap();
        assert_eq!(manifests.warnings, [], "{}", file.display());
    }
}

#[test]
fn warnings_do_not_contain_the_values_of_secrets() {
    let text = "apiVersion: wharf/v1\nkind: Secret\nmetadata: {name: db}\ndata: {a: “hunter2”, b: hunter2\u{200b}, c: —hunter2, d: '${hunter2}'}\n";
    let manifests = manifest::parse("db.yaml", text).unwrap();
    let shown = manifest::render_warnings(&manifests.warnings, &Style::PLAIN);
    assert_eq!(manifests.warnings.len(), 4, "{shown}");
    assert!(!shown.contains("hunter2"), "{shown}");
}
