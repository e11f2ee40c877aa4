//! Variables that the cluster keeps.

use serde_json::json;

use super::{check, loaded};
use crate::memory::Memory;

const FILE: &str =
    "{x-wharf: {variables: env}, services: {web: {image: a, env_file: .env, hostname: '$A-$B-$C'}}}";

fn project(others: &[(&str, &str)]) -> Memory {
    let mut files = Memory::of(&[&[("compose.yaml", FILE)], others].concat());
    files.stored = Some(["A", "B", "C"].map(|name| (name.to_owned(), "hidden".to_owned())).into());
    files
}

#[test]
fn the_secret_stands_for_the_env_file_and_only_non_empty_values_of_the_shell_win() {
    let files = project(&[]);
    let mut request = files.request();
    request
        .variables
        .extend([("A", "shell"), ("B", "")].map(|(name, value)| (name.to_owned(), value.to_owned())));
    check(
        &request,
        json!({"services/web/hostname": "shell-hidden-hidden", "services/web/environment/A": "hidden"}),
    );
    let mut printed = loaded(&request);
    printed.mask();
    assert!(!printed.root.to_json().to_string().contains("hidden"), "{}", printed.root.to_json());
    let again = compose::load(&project(&[("compose.yaml", &printed.canonical().to_string())]).request());
    assert!(again.unwrap_err().to_string().contains("hides values"));
}

#[test]
fn an_env_file_that_differs_and_a_missing_secret_are_refused() {
    loaded(&project(&[(".env", "A=hidden\n")]).request());
    for (files, parts) in [
        (
            project(&[(".env", "A=old\nB=hidden\nD=new")]),
            ["project/env in A, D", "delete the file", "--env-file .env"],
        ),
        (
            Memory::of(&[("compose.yaml", FILE), (".env", "A=1")]),
            ["no secret project/env", "B, C", "--variables"],
        ),
    ] {
        let error = compose::load(&files.request()).unwrap_err().to_string();
        assert!(parts.iter().all(|part| error.contains(part)) && !error.contains("hidden"), "{error}");
    }
}
