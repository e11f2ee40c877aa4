//! Converts errors to gRPC statuses, with a message for people and a reason for programs.

use manager::{DataError, MemberError, RequestError, RunError};
use model::ServiceKey;
use proto::{reason::with_holder, v1::Reason};
use store::{Rejected, RouteConflict};
use tonic::Status;

use crate::stopped::Stopped;

pub(crate) use proto::reason::refuse;

pub(crate) fn invalid(error: impl std::fmt::Display) -> Status {
    refuse(Reason::Invalid, error.to_string())
}

pub(crate) fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

pub(crate) fn not_found(message: impl Into<String>) -> Status {
    refuse(Reason::NotFound, message)
}

pub(crate) fn unauthenticated(error: impl std::fmt::Display) -> Status {
    Status::unauthenticated(error.to_string())
}

pub(crate) fn stopped(error: Stopped) -> Status {
    refuse(Reason::OutcomeUnknown, error.to_string())
}

pub(crate) fn request_error(error: RequestError) -> Status {
    holders(&error).into_iter().fold(refuse(reason_of(&error), error.to_string()), with_holder)
}

fn holders(error: &RequestError) -> Vec<&ServiceKey> {
    match error {
        RequestError::Several(all) => all.iter().flat_map(holders).collect(),
        RequestError::Rejected(all) => all.iter().filter_map(holder).collect(),
        RequestError::Data(DataError::NeedsDowngrade(services)) => services.iter().collect(),
        _ => Vec::new(),
    }
}

fn holder(rejected: &Rejected) -> Option<&ServiceKey> {
    match rejected {
        Rejected::PortTaken { by, .. } => by.as_ref(),
        Rejected::VolumeTaken { by, .. } => Some(by),
        _ => None,
    }
}

fn reason_of(error: &RequestError) -> Reason {
    match error {
        RequestError::Several(all) => all.first().map_or(Reason::Unspecified, reason_of),
        RequestError::NeedsFacts { .. } => Reason::Conflict,
        RequestError::NotLeader { .. } => Reason::NoLeader,
        RequestError::LeadershipLost => Reason::OutcomeUnknown,
        RequestError::Rejected(rejected) => rejected.first().map_or(Reason::Unspecified, rejection),
        RequestError::Images(_) => Reason::ImageUnresolved,
        RequestError::Invalid(_) | RequestError::Values(_) | RequestError::ClientTooOld { .. } => {
            Reason::Invalid
        }
        RequestError::ReleaseCameFirst(_) => Reason::Conflict,
        RequestError::NodeInUse(_) => Reason::NodeInUse,
        RequestError::Data(DataError::NeedsDowngrade(_)) => Reason::NeedsDowngrade,
        RequestError::Data(_) => Reason::VolumeInUse,
        RequestError::Limits(_) => Reason::LimitExceeded,
        RequestError::Volume(_) => Reason::Conflict,
        RequestError::Grant(_) => Reason::NotGranted,
        RequestError::Run(error) => run_error(error),
        RequestError::NoNodes | RequestError::NoReadyNodes { .. } | RequestError::NodeNotReported { .. } => {
            Reason::NodeSilent
        }
        RequestError::NothingToPause { .. } | RequestError::Stage(_) | RequestError::Instruction(_) => {
            Reason::Conflict
        }
        RequestError::Route(conflict) => route_conflict(conflict),
        RequestError::NothingToUndo { .. } => Reason::NoRevision,
        RequestError::OwnPort { .. } => Reason::PortTaken,
        RequestError::NeedsLevel { .. } => Reason::Conflict,
        RequestError::TooLarge { .. }
        | RequestError::ServiceTooLarge { .. }
        | RequestError::Dependency(_) => Reason::Invalid,
        RequestError::Overloaded | RequestError::CannotWrite { .. } | RequestError::WriteDelayed { .. } => {
            Reason::Overloaded
        }
    }
}

fn route_conflict(conflict: &RouteConflict) -> Reason {
    match conflict {
        RouteConflict::Port { .. } => Reason::PortTaken,
        RouteConflict::HostTaken { .. }
        | RouteConflict::PathTaken { .. }
        | RouteConflict::OtherTls { .. }
        | RouteConflict::OutsideDomains { .. } => Reason::Conflict,
    }
}

fn run_error(error: &RunError) -> Reason {
    match error {
        RunError::NotAJob(_)
        | RunError::NoRollouts(_)
        | RunError::NotMigrated(_)
        | RunError::NotActive(_) => Reason::Conflict,
        RunError::Active { .. } | RunError::TooMany(_) => Reason::RunActive,
        RunError::NoRun { .. } => Reason::NotFound,
    }
}

fn rejection(rejected: &Rejected) -> Reason {
    match rejected {
        Rejected::NoService(_) | Rejected::NoNode(_) => Reason::NotFound,
        Rejected::NodeInUse { .. } => Reason::NodeInUse,
        Rejected::Deleting(_) | Rejected::NamespaceClearing(_) => Reason::Deleting,
        Rejected::TooManyPreviews { .. } => Reason::LimitExceeded,
        Rejected::NotExpired(_) | Rejected::RestoreEnded | Rejected::NotEmpty(_) => Reason::Invalid,
        Rejected::NoRevision { .. } => Reason::NoRevision,
        Rejected::PortTaken { .. } => Reason::PortTaken,
        Rejected::TooManyPushedImages | Rejected::TooManyNamespaces | Rejected::TooManyReceivers => {
            Reason::Invalid
        }
        Rejected::OtherMode { .. } => Reason::Invalid,
        Rejected::NoValueSet(_) | Rejected::NoNamespace(_) => Reason::NotFound,
        Rejected::NamespaceInUse { .. } | Rejected::HasPreviews { .. } => Reason::NamespaceInUse,
        Rejected::ValueSetInUse { .. } => Reason::ValuesInUse,
        Rejected::NoVolume(_) => Reason::NotFound,
        Rejected::VolumeInUse { .. } | Rejected::VolumeTaken { .. } | Rejected::VolumesTransferring(_) => {
            Reason::VolumeInUse
        }
        Rejected::Conflict { .. }
        | Rejected::NotScalable { .. }
        | Rejected::Stale { .. }
        | Rejected::TokenChanged(_)
        | Rejected::TokenNameTaken(_)
        | Rejected::LoginChanged
        | Rejected::AuthorityChanged => Reason::Conflict,
    }
}

/// Converts a rejected member request to a gRPC status.
pub(crate) fn member_error(error: MemberError) -> Status {
    let reason = match &error {
        MemberError::NotLeader { .. } => Reason::NoLeader,
        MemberError::LeadershipLost | MemberError::TransferTimedOut { .. } => Reason::OutcomeUnknown,
        MemberError::Unknown { .. } => Reason::NotFound,
        MemberError::Overloaded => Reason::Overloaded,
        MemberError::WasRemoved { .. }
        | MemberError::IdTaken { .. }
        | MemberError::NameTaken { .. }
        | MemberError::AddressTaken { .. }
        | MemberError::WrongLevel { .. }
        | MemberError::LastVoter { .. }
        | MemberError::WouldLoseQuorum { .. }
        | MemberError::NoVoter { .. }
        | MemberError::NoTransferee
        | MemberError::TransferInProgress => Reason::Conflict,
    };
    refuse(reason, error.to_string())
}
