//! The interface through which the manager encodes and decodes commands and states. The server implements it, so that
//! the manager does not depend on the format of the log.

use model::{FeatureLevel, ReplicaTemplate};
use store::{Command, State};

/// The reason why stored data cannot be decoded: it is damaged, or was written by a newer version.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(pub String);

/// Versioned encodings. Every version of wharf reads everything that earlier versions wrote.
pub trait Codec {
    fn encode_command(&self, command: &Command) -> Vec<u8>;
    fn decode_command(&self, bytes: &[u8]) -> Result<Command, CodecError>;
    fn encode_snapshot(&self, state: &State) -> Vec<u8>;
    fn decode_snapshot(&self, bytes: &[u8]) -> Result<State, CodecError>;
    /// Equal templates give equal bytes in every version, because revisions are identified by a hash of them.
    fn encode_template(&self, template: &ReplicaTemplate) -> Vec<u8>;
    /// Returns the lowest feature level at which servers can decode this command. Overridden only by tests, which
    /// simulate commands of future versions.
    fn needs(&self, command: &Command) -> FeatureLevel {
        command.needs()
    }
}
