//! The checks of grants that the manager cannot make: for calls that write no command, and for older clients.

use manager::{GrantCheck, GrantError};
use model::{Allowance, Name, RoleBinding};
use proto::v1;
use store::State;
use tonic::Status;

use super::Control;
use crate::grpc_errors::{invalid, request_error};

/// Makes a check if grants apply to the caller.
pub(super) fn check(
    state: &State,
    binding: &RoleBinding,
    check: impl FnOnce(GrantCheck<'_>) -> Result<(), GrantError>,
) -> Result<(), Status> {
    GrantCheck::of(state, binding).map_or(Ok(()), check).map_err(|error| request_error(error.into()))
}

impl Control {
    /// Refuses the declaration of a namespace from a client that would remove an allowance without knowing of it.
    pub(super) async fn check_knows_allowance(&self, request: &v1::ApplyRequest) -> Result<(), Status> {
        for declared in request.namespaces.iter().filter(|declared| declared.allowance.is_none()) {
            let name = Name::new(&declared.name).map_err(invalid)?;
            let view = self.leaders_view().await?;
            if view.state.settings_of(&name).is_some_and(|known| known.allowance != Allowance::default()) {
                return Err(invalid(format!(
                    "namespace {name} has `grants`, `limits` or `previews`, which this version of `wharf` does not know \
                     and would remove: upgrade the command line"
                )));
            }
        }
        Ok(())
    }
}
