//! Takes all steps of a rotation of the cluster's CA after the first. See [`certificates::authority_rotation`].

use std::time::Duration;

use certificates::authority_rotation::next_step;
use error_chain::chain;
use store::State;
use tokio::time::sleep;
use trust::bundle::TrustBundle;

use super::Leader;
use crate::event_loop::EventLoopHandle;

/// The pause after a failed write. There may be no leader, or no free space on its disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(Leader { event_loop, .. }: Leader) {
    let (mut views, mut servers) = (event_loop.views(), event_loop.server_list());
    let mut last_reason = String::new();
    loop {
        servers.mark_unchanged();
        let state = views.borrow_and_update().state.clone();
        let is_under_way = state.trust().is_some_and(|known| !TrustBundle::is_settled(&known.bundle));
        if let Err(reason) = advance(&event_loop, state).await
            && reason != last_reason
        {
            tracing::warn!(reason, "the rotation of the CA cannot continue; the server tries again");
            last_reason = reason;
        }
        tokio::select! {
            // The start of a rotation changes the trust bundle, and the progress of hosts changes the state.
            Ok(()) = servers.changed() => {}
            Ok(()) = views.changed(), if is_under_way => {}
            () = sleep(if is_under_way { RETRY_PAUSE } else { Duration::MAX }) => {}
        }
    }
}

async fn advance(event_loop: &EventLoopHandle, state: State) -> Result<(), String> {
    let Some(step) = next_step(&state).map_err(|error| chain(&error))? else { return Ok(()) };
    event_loop.change_trust(step).await.map_err(|status| status.message().to_owned())
}
