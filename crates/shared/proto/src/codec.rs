//! The encoding of log entries, snapshots and templates, which are stored on disk or hashed. `raft_log::codec`
//! encodes entries and snapshots by these rules, because they contain types of `store`.
//!
//! All of them start with one byte, the format version, followed by protobuf. Maps are sorted and fields are written in
//! the order of their numbers, so equal values have equal bytes.
//!
//! Two kinds of changes need no new format version. First, new fields whose absence means the previous behavior: older
//! entries keep their meaning, and templates without the field keep their bytes and so their hash. Second, new variants
//! of a oneof and new enum values: servers that do not know them refuse the entry with an error instead of guessing. A
//! new format version is necessary if older servers would overlook a change and come to a different state than their
//! peers. It must be written only when every member knows it. Old versions stay readable forever.

use model::{Assignment, ReplicaTemplate};
use prost::Message;

use crate::{
    error::{DecodeError, Problem},
    v1,
};

/// The newest known format version, which is also the one that is written.
pub const FORMAT: u8 = 1;

/// Encodes a template canonically. Its [`model::RevisionHash`] is the SHA-256 of these bytes.
///
/// Equal templates have equal bytes in all versions of wharf that write this format: fields that were added later add
/// nothing while they are absent or zero.
pub fn encode_template(template: &ReplicaTemplate) -> Vec<u8> {
    versioned(&v1::ReplicaTemplate::from(template))
}

/// Encodes assignments with everything that is needed to run them, for the agent's ledger.
pub fn encode_assignments(assignments: &[Assignment]) -> Vec<u8> {
    versioned(&v1::AssignmentSet::from(assignments))
}

pub fn decode_assignments(bytes: &[u8]) -> Result<Vec<Assignment>, DecodeError> {
    v1::AssignmentSet::decode(body(bytes)?)?.try_into()
}

/// Encodes a message after the format version.
pub fn versioned(message: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.push(FORMAT);
    bytes.append(&mut message.encode_to_vec());
    bytes
}

/// Returns the bytes after the format version, if the version is known.
pub fn body(bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        None => Err(Problem::Empty.into()),
        Some((0, _)) => Err(Problem::NoFormat(0).into()),
        Some((&found, _)) if found > FORMAT => Err(Problem::NewerFormat { found, known: FORMAT }.into()),
        Some((_, body)) => Ok(body),
    }
}
