//! Reading of projects. The expected values are those of `docker-compose config`, with all scalars as texts.

mod errors;
mod files;
mod forms;
mod inputs;
mod properties;
mod stored;

use compose::{Project, Request};
use serde_json::Value as Json;

use crate::memory::Memory;

fn loaded(request: &Request<'_>) -> Project {
    compose::load(request).unwrap_or_else(|errors| panic!("{errors}"))
}

/// Checks the values at paths such as `services/web/ports/0`. `null` stands for a missing value too.
#[track_caller]
fn check(request: &Request<'_>, expected: Json) {
    let root = loaded(request).root.to_json();
    for (path, expected) in expected.as_object().expect("a map of paths") {
        assert_eq!(root.pointer(&format!("/{path}")).unwrap_or(&Json::Null), expected, "{path} in {root:#}");
    }
}

/// Returns a project whose service `web` has the entries of a map in flow style.
fn web(entries: &str) -> Memory {
    Memory::of(&[("compose.yaml", &format!("services:\n  web: {{ {entries} }}\n"))])
}
