//! Paths: in containers, on nodes, and of URLs.

use serde_json::json;

use super::{Invalid, Leaf, text, without_nul};

/// An absolute path without `..`.
pub(crate) const PATH: Leaf<String> = Leaf {
    expected: "an absolute path such as `/srv/data`",
    read: |scalar| {
        let path = without_nul(scalar)?;
        if !path.starts_with('/') {
            // A path with a dot begins in a folder that the manifest does not tell.
            let is_name = path.starts_with(|c: char| c.is_alphanumeric()) && !path.contains(['\\', ':']);
            let is_likely = is_name && path.split('/').all(|part| part != "..");
            return Err(Invalid::Fix(match is_likely {
                true => format!("write `/{path}`"),
                false => "write the whole path, from `/` on".to_owned(),
            }));
        }
        if path.split('/').any(|part| part == "..") {
            return Err(Invalid::Message(
                "cannot contain `..`".to_owned(),
                Some("write the path it leads to".to_owned()),
            ));
        }
        if path.len() > 4095 {
            return Err(Invalid::Message("is longer than the 4095 bytes that Linux takes".to_owned(), None));
        }
        Ok(path)
    },
    write: |path| json!(path),
    schema: || json!({ "type": "string", "pattern": r"^/[^\x00]*$", "not": { "pattern": r"/\.\.(/|$)" }, "maxLength": 4095 }),
};

/// An absolute path on the nodes.
pub(crate) const HOST_PATH: Leaf<String> = Leaf {
    read: |scalar| match without_nul(scalar)? {
        path if path.starts_with('/') => (PATH.read)(scalar),
        _ => Err(Invalid::Fix(NOT_BESIDE.to_owned())),
    },
    ..PATH
};

/// A path inside a volume.
pub(crate) const SUB_PATH: Leaf<String> = Leaf {
    expected: "a relative path without `.` and `..`, such as `images/small`",
    read: |scalar| super::system::valid(scalar, model::value_set::is_key),
    write: |path| json!(path),
    schema: || json!({ "type": "string", "pattern": "^[^/]+(/[^/]+)*$", "not": { "pattern": r"(^|/)\.\.?(/|$)" } }),
};

const NOT_BESIDE: &str = "the path is one of the nodes, not beside the manifest: write the whole path that the files have \
                          there, from `/` on";

/// The path of an HTTP request, including the query.
pub(crate) const URL_PATH: Leaf<String> = Leaf {
    expected: "the path of a URL such as `/healthz`",
    read: |scalar| {
        let path = text(scalar)?;
        if !path.starts_with('/') {
            if path.contains("://") {
                return Err(Invalid::Fix(
                    "write only the path; the probe asks the replica itself".to_owned(),
                ));
            }
            return Err(Invalid::Fix(format!("write `/{path}`")));
        }
        let fits = path.len() <= 2048 && path.bytes().all(|b| b.is_ascii_graphic());
        if fits {
            Ok(path.to_owned())
        } else {
            Err(Invalid::Fix("write spaces and other characters as %20".to_owned()))
        }
    },
    write: |path| json!(path),
    schema: || json!({ "type": "string", "pattern": "^/[!-~]*$", "maxLength": 2048 }),
};
