//! The checks of grants that the manager cannot make, because their calls write no command.

use manager::{GrantCheck, GrantError};
use model::RoleBinding;
use store::State;
use tonic::Status;

use crate::grpc_errors::request_error;

/// Makes a check if grants apply to the caller.
pub(super) fn check(
    state: &State,
    binding: &RoleBinding,
    check: impl FnOnce(GrantCheck<'_>) -> Result<(), GrantError>,
) -> Result<(), Status> {
    GrantCheck::of(state, binding).map_or(Ok(()), check).map_err(|error| request_error(error.into()))
}
