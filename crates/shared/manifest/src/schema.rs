//! The JSON schema of a manifest (draft 2020-12), for editors and other tools.

use model::Kind;
use serde_json::{Value as Json, json};

use crate::describe;
use crate::shape::Defs;

/// Returns the schema of one document of any kind. It accepts everything that [`crate::parse`] accepts, and ignores rules that
/// involve several fields.
pub fn schema() -> Json {
    let mut defs = Defs::default();
    let kinds: Vec<Json> =
        Kind::ALL.iter().map(|kind| describe::of_kind(*kind).add_schema(&mut defs)).collect();
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$id": "urn:wharf:manifest:v1",
        "title": "wharf manifest",
        "oneOf": kinds,
        "$defs": defs.0,
    })
}
