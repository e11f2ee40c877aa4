//! Refused requests: a gRPC status with a message for people, and a [`v1::Reason`] in a trailer for programs.

use model::ServiceKey;
use prost::Message as _;
use tonic::{Code, Status, codegen::http, metadata::MetadataValue};

use crate::{
    DecodeError,
    v1::{self, Reason},
};

/// The name of the trailer with the reason, such as `port-taken`.
pub const REASON_TRAILER: &str = "wharf-reason";

/// The name of the trailers with the services that stand in the way of the request, such as those with its port.
const HOLDER_TRAILER: &str = "wharf-holder-bin";

const PREFIX: &str = "REASON_";

/// Creates the status of a refused request. The message states what failed, where, why, and what to do.
pub fn refuse(reason: Reason, message: impl Into<String>) -> Status {
    let mut status = Status::new(code(reason), message);
    // Names of reasons are ASCII, so this conversion always succeeds.
    if let Ok(value) = MetadataValue::try_from(name(reason)) {
        status.metadata_mut().insert(REASON_TRAILER, value);
    }
    status
}

/// Returns the reason of a refusal. Returns `None` if the peer gave none, or one that only newer versions know.
pub fn reason(status: &Status) -> Option<Reason> {
    named(status.metadata().get(REASON_TRAILER)?.to_str().ok()?)
}

/// Adds a service that stands in the way of the refused request.
pub fn with_holder(mut status: Status, holder: &ServiceKey) -> Status {
    let encoded = v1::ServiceKey::from(holder).encode_to_vec();
    status.metadata_mut().append_bin(HOLDER_TRAILER, MetadataValue::from_bytes(&encoded));
    status
}

/// Returns the services that [`with_holder`] has added.
pub fn holders(status: &Status) -> Vec<ServiceKey> {
    let values = status.metadata().get_all_bin(HOLDER_TRAILER).into_iter();
    values.filter_map(|value| v1::ServiceKey::decode(value.to_bytes().ok()?).ok()?.try_into().ok()).collect()
}

/// Returns the reason from the header of a response without a body, which unary calls return when they are refused.
pub fn reason_of(head: &http::HeaderMap) -> Option<Reason> {
    named(head.get(REASON_TRAILER)?.to_str().ok()?)
}

fn named(name: &str) -> Option<Reason> {
    Reason::from_str_name(&format!("{PREFIX}{}", name.to_ascii_uppercase().replace('-', "_")))
}

/// The name of a reason in the trailer.
pub fn name(reason: Reason) -> String {
    reason.as_str_name().trim_start_matches(PREFIX).to_ascii_lowercase().replace('_', "-")
}

fn code(reason: Reason) -> Code {
    match reason {
        Reason::Unspecified => Code::Unknown,
        Reason::Invalid => Code::InvalidArgument,
        Reason::NotFound | Reason::NoRevision => Code::NotFound,
        Reason::Deleting
        | Reason::PortTaken
        | Reason::ImageUnresolved
        | Reason::NotRunning
        | Reason::NodeInUse
        | Reason::ImageInUse
        | Reason::ValuesInUse
        | Reason::VolumeInUse
        | Reason::NamespaceInUse
        | Reason::RunActive
        | Reason::NeedsDowngrade
        | Reason::LimitExceeded => Code::FailedPrecondition,
        Reason::NotGranted => Code::PermissionDenied,
        Reason::Conflict => Code::Aborted,
        Reason::NoLeader | Reason::NodeSilent | Reason::OutcomeUnknown => Code::Unavailable,
        Reason::Overloaded => Code::ResourceExhausted,
    }
}

/// A message that cannot be decoded is reported as an error of its sender.
impl From<DecodeError> for Status {
    fn from(error: DecodeError) -> Status {
        refuse(Reason::Invalid, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_survive_the_trailer() {
        let reasons: Vec<Reason> = (0..).map_while(|number| Reason::try_from(number).ok()).collect();
        assert!(reasons.contains(&Reason::Overloaded));
        for expected in reasons {
            assert_eq!(reason(&refuse(expected, "because")), Some(expected));
        }
        assert_eq!(name(Reason::PortTaken), "port-taken");
    }

    #[test]
    fn statuses_without_the_trailer_have_no_reason() {
        assert_eq!(reason(&Status::unavailable("connection refused")), None);
    }
}
