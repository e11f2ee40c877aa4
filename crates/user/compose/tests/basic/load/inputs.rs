//! The choice of files, variables, profiles and the name of a project.

use std::path::PathBuf;

use compose::{Request, is_compose, project_name};
use serde_json::json;

use super::{check, loaded, web};
use crate::memory::Memory;

fn paths(names: &[&str]) -> Vec<PathBuf> {
    names.iter().map(PathBuf::from).collect()
}

#[test]
fn compose_files_are_told_from_manifests() {
    for text in [
        "\u{feff}# shop\r\nversion: '3'\r\nservices:\r\n  web: [",
        "---\n  \"services\": {}",
        "{ \"services\": {} }",
        "include: [a.yaml]",
        "volumes: { data: }",
    ] {
        assert!(is_compose(text), "{text}");
    }
    for text in [
        "",
        "name: web",
        "kind: Config\nservices: x",
        "data:\n  services: x",
        "{ \"kind\": \"Job\" }",
        "spec:\nvolumes:",
    ] {
        assert!(!is_compose(text), "{text}");
    }
}

#[test]
fn a_folder_has_its_usual_file_and_the_override_but_a_named_file_stands_alone() {
    let names = ["app/compose.yml", "app/docker-compose.yml", "app/docker-compose.override.yml"];
    let memory = Memory::of(&names.map(|name| (name, "services: {}")));
    let project = loaded(&Request { paths: paths(&["app"]), ..memory.request() });
    assert_eq!(
        project.paths,
        paths(&["/project/app/compose.yml", "/project/app/docker-compose.override.yml"])
    );
    assert_eq!((project.name.as_str(), project.warnings[0].source_name.as_str()), ("app", names[1]));
    assert_eq!(loaded(&Request { paths: paths(&names[..1]), ..memory.request() }).paths, project.paths[..1]);
}

#[test]
fn the_dot_env_of_a_folder_can_name_files_and_profiles() {
    let memory = Memory::of(&[
        (".env", "COMPOSE_FILE=app/a.yaml:b.yaml\nCOMPOSE_PROFILES=x, tools\nA=outer"),
        ("app/.env", "A=inner\nB=inner"),
        ("app/a.yaml", "services: { web: { image: $A-$B, profiles: [tools] } }"),
        ("b.yaml", "services: { web: { build: . } }"),
    ]);
    check(
        &memory.request(),
        json!({ "services/web/image": "outer-inner", "services/web/build/context": "/project/app" }),
    );
}

#[test]
fn the_shell_wins_over_env_files_which_replace_the_dot_env() {
    let memory = web("image: $A-$B-$C-$D")
        .with(".env", b"D=dot", 0o644)
        .with("1", b"A=1\nB=1\nC=1", 0o644)
        .with("2", b"B=2$A$B", 0o644);
    let mut request = Request { env_files: paths(&["1", "2"]), ..memory.request() };
    request.variables.insert("A".into(), "shell".into());
    check(&request, json!({ "services/web/image": "shell-2shell1-1-" }));
    check(&web("image: a$A").with(".env/", b"", 0o755).request(), json!({ "services/web/image": "a" }));
}

#[test]
fn the_name_is_that_of_the_option_the_variable_the_file_or_the_folder() {
    let name = |file: &str, variable: &str, option: Option<&str>| {
        let text = format!("{file}\nservices: {{ web: {{ image: '${{NEEDED:?}}', env_file: missing }} }}");
        let memory = Memory::of(&[("_My Shop.2/compose.yaml", &text), ("_My Shop.2/.env", variable)]);
        let request = Request {
            paths: paths(&["_My Shop.2"]),
            project_name: option.map(Into::into),
            ..memory.request()
        };
        project_name(&request).map_err(|errors| errors.problems()[0].message.clone())
    };
    assert_eq!(name("", "", None).unwrap(), "myshop2");
    assert_eq!(name("name: File-$N", "N=1", None).unwrap(), "file-1");
    assert_eq!(name("name: file", "COMPOSE_PROJECT_NAME=variable", None).unwrap(), "variable");
    assert_eq!(name("name: file", "COMPOSE_PROJECT_NAME=variable", Some("option")).unwrap(), "option");
    assert_eq!(
        name("", "COMPOSE_PROJECT_NAME=Shop", None).unwrap_err(),
        "`COMPOSE_PROJECT_NAME` is not valid"
    );
}

#[test]
fn services_of_inactive_profiles_are_left_out_with_their_optional_dependencies() {
    let text = "
services:
  web: { depends_on: { debug: { required: false } } }
  debug: { profiles: [dev, test] }
  backup: { profiles: [night], env_file: missing }
";
    let memory = Memory::of(&[("compose.yaml", text)]);
    assert_eq!(
        Vec::from_iter(loaded(&memory.request()).inactive.entries().map(|it| it.0)),
        ["debug", "backup"]
    );
    check(&memory.request(), json!({ "services/web/depends_on": {}, "services/debug": null }));
    let with = |profile: &str| Request { profiles: vec![profile.to_owned()], ..memory.request() };
    assert_eq!(Vec::from_iter(loaded(&with("test")).inactive.entries().map(|it| it.0)), ["backup"]);
    assert!(compose::load(&with("*")).unwrap_err().to_string().contains("cannot read `missing`"));
}
