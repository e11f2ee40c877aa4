//! The fields of a mount from an NFS server.
//!
//! Nodes choose all mount options themselves. Server and path reach the kernel as separate values, so neither can
//! contain an option.

use std::net::IpAddr;

use model::NfsExport;
use serde_json::json;

use super::template::{DOMAIN_PATTERN, is_domain};
use crate::leaf::path::PATH;
use crate::leaf::{BOOLEAN, Invalid, Leaf, text};
use crate::shape::record::{Fields, Record, lens};
use crate::tree::Scalar;

pub(super) fn export() -> Record<NfsExport> {
    let fields = Fields::<NfsExport>::new()
        .required("server", "The name or address of the server, as nodes reach it.", SERVER, lens!(server))
        .required(
            "path",
            "An absolute path on the server: an exported directory, or one below it.",
            NFS_PATH,
            lens!(path),
        )
        .field("readOnly", "Whether the container can only read it.", BOOLEAN, lens!(read_only))
        .field(
            "create",
            "Whether the node creates the directory if it is missing, owned by the user of the container. The directory \
             above it must exist.",
            BOOLEAN,
            lens!(create),
        );
    let base = NfsExport { server: String::new(), path: String::new(), read_only: false, create: false };
    let about =
        "A directory of a server with NFS version 4. The user ids of the container are those on the server.";
    Record::new("Nfs", about, base, fields)
}

pub(super) const SERVER: Leaf<String> = Leaf {
    expected: "a host name or an address, such as `nas.example`",
    read: |scalar| {
        let server = text(scalar)?;
        if is_domain(server) || server.parse::<IpAddr>().is_ok() {
            return Ok(server.to_owned());
        }
        Err(near_server(server).map_or(Invalid::Value, Invalid::Fix))
    },
    write: |server| json!(server),
    schema: || json!({ "type": "string", "anyOf": [{ "pattern": DOMAIN_PATTERN }, { "pattern": "^[0-9a-fA-F.:]+$" }], "maxLength": 254 }),
};

/// Returns the fix for an address with brackets, with a port, or with the path, as `mount` takes it.
fn near_server(written: &str) -> Option<String> {
    let (server, rest) = match written.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, rest)) => (address, rest),
        None => written.split_once(':').unwrap_or((written, "")),
    };
    let server = server.to_lowercase();
    if !is_domain(&server) && server.parse::<IpAddr>().is_err() {
        return None;
    }
    match rest.trim_start_matches(':') {
        path if path.starts_with('/') => Some(format!("write `server: {server}` and `path: {path}`")),
        port if port.bytes().all(|byte| byte.is_ascii_digit()) => Some(format!("write `{server}`")),
        _ => None,
    }
}

/// The limit of a path. The kernel takes at most 255 bytes for the address of the server and the path together. Source:
/// fsconfig(2).
const MAX_PATH_BYTES: usize = 200;

pub(super) const NFS_PATH: Leaf<String> = Leaf {
    expected: "an absolute path on the server, such as `/export/uploads`",
    read: |scalar: &Scalar| {
        let path = (PATH.read)(scalar)?;
        match path.len() > MAX_PATH_BYTES {
            true => Err(Invalid::Message(
                format!("is longer than {MAX_PATH_BYTES} bytes"),
                Some("export a directory with a shorter path".to_owned()),
            )),
            false => Ok(path),
        }
    },
    write: |path| json!(path),
    schema: || json!({ "type": "string", "pattern": r"^/[^\x00]*$", "not": { "pattern": r"/\.\.(/|$)" }, "maxLength": MAX_PATH_BYTES }),
};
