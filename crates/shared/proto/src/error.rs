//! Errors for messages that cannot be converted to model types, with the field and the problem.

use std::fmt;

use model::{
    HostNameError,
    id::{DigestError, NameError},
};

/// A field and its problem. The field is a path from the decoded message, such as `spec.template.init[2].name`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError {
    /// Empty if the problem concerns the whole message.
    pub field: String,
    pub problem: Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    #[error("is required and missing")]
    Missing,
    /// Protobuf does not distinguish these two cases.
    #[error("is missing, or of a kind that only a newer version of wharf knows")]
    UnknownKind,
    #[error("has the value {0}, which only a newer version of wharf knows")]
    UnknownValue(i32),
    #[error("is {value}, expected {min} to {max}")]
    OutOfRange { value: u64, min: u64, max: u64 },
    #[error("has {found} bytes, expected {expected}")]
    Length { found: usize, expected: usize },
    #[error("is not an IP address: {0}")]
    Address(String),
    #[error("is not a range of addresses: {0}")]
    Range(String),
    #[error("is not a name: {0}")]
    Name(#[from] NameError),
    #[error("is neither a name nor a pattern: {0}")]
    Pattern(model::NamespacePatternError),
    #[error(transparent)]
    Digest(#[from] DigestError),
    #[error(transparent)]
    Platform(#[from] model::PlatformError),
    #[error(transparent)]
    Host(#[from] HostNameError),
    #[error("is not a rule: {0}")]
    Rule(#[from] model::route_rule::RuleError),
    #[error(transparent)]
    BackupSubject(#[from] model::BackupSubjectError),
    #[error("is not protobuf of the expected type: {0}")]
    Malformed(#[from] prost::DecodeError),
    #[error("is empty, without even a format version")]
    Empty,
    #[error(
        "has format {found}, but this version of wharf only knows formats up to {known}: use a newer version"
    )]
    NewerFormat { found: u8, known: u8 },
    #[error("has format {0}, which does not exist")]
    NoFormat(u8),
    #[error("is truncated")]
    Truncated,
    #[error("continues after its end")]
    Overlong,
    #[error("occurs twice")]
    Repeated,
    #[error("contains {found} objects, but its end record counts {said}")]
    Count { found: u64, said: u64 },
}

impl DecodeError {
    /// Prepends `field` to the path, for the message that contains this one.
    fn within(mut self, field: &str) -> DecodeError {
        let is_joined = field.is_empty() || self.field.is_empty() || self.field.starts_with('[');
        let joint = if is_joined { "" } else { "." };
        self.field.insert_str(0, joint);
        self.field.insert_str(0, field);
        self
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.field.as_str() {
            "" => write!(f, "the message {}", self.problem),
            field => write!(f, "field {field} {}", self.problem),
        }
    }
}

/// `source` returns nothing, because the problem is part of this error's own text.
impl std::error::Error for DecodeError {}

impl<P: Into<Problem>> From<P> for DecodeError {
    fn from(problem: P) -> DecodeError {
        DecodeError { field: String::new(), problem: problem.into() }
    }
}

impl From<model::NamespacePatternError> for Problem {
    fn from(error: model::NamespacePatternError) -> Problem {
        match error {
            model::NamespacePatternError::Name(error) => error.into(),
            model::NamespacePatternError::Wildcard => Problem::Pattern(error),
        }
    }
}

/// Adds the path of a field or list element to a decoding error.
pub trait Within<T> {
    fn within(self, field: &str) -> Result<T, DecodeError>;
    /// Adds the index of a list element.
    fn within_element(self, index: usize) -> Result<T, DecodeError>;
}

impl<T, E: Into<DecodeError>> Within<T> for Result<T, E> {
    fn within(self, field: &str) -> Result<T, DecodeError> {
        self.map_err(|error| error.into().within(field))
    }

    fn within_element(self, index: usize) -> Result<T, DecodeError> {
        self.map_err(|error| error.into().within(&format!("[{index}]")))
    }
}
