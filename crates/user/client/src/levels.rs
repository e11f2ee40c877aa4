//! The check that keeps changes from servers of an earlier release, which would ignore the fields that they do not know.
//!
//! A connection asks its server before each change, until the cluster uses the level of this client: before that, an
//! older server can become the leader. Reads are not checked. Start at [`check`].

use model::FeatureLevel;
use proto::{
    reason::refuse,
    v1::{self, Reason, control_client::ControlClient},
};
use tonic::{Request, Status, codegen::http::HeaderMap, metadata::MetadataMap};

use crate::{
    error::is_connection_lost,
    server_pool::{ServerChannel, ServerPool},
};

/// The feature level of this client.
pub(crate) const OWN: u32 = FeatureLevel::NEWEST.0;

/// The extension of a request that has to pass [`check`].
#[derive(Clone, Copy)]
pub(crate) struct NeedsCheck;

/// Refuses a change unless the server and its leader understand all its fields. `headers` has its credentials.
///
/// The level in use does not count, so users can remove a lost host that keeps it from rising.
pub(crate) async fn check(
    pool: &ServerPool,
    server: &ServerChannel,
    headers: HeaderMap,
) -> Result<(), Status> {
    // Concurrent changes wait for one answer.
    let mut uses_own_level = server.uses_own_level.lock().await;
    if *uses_own_level {
        return Ok(());
    }
    let mut request = Request::new(v1::GetVersionRequest {});
    *request.metadata_mut() = MetadataMap::from_headers(headers);
    let v1::GetVersionResponse { feature_level: level, level_in_use, .. } =
        match ControlClient::new(server.channel.clone()).get_version(request).await {
            Ok(answer) => answer.into_inner(),
            Err(status) if is_connection_lost(&status) => {
                pool.discard_channel();
                // The change was not sent. With this reason, any request is retried.
                let message = format!("the connection to the server was lost: {}", status.message());
                return Err(refuse(Reason::NoLeader, message));
            }
            Err(status) => return Err(status),
        };
    if level < OWN {
        return Err(Status::failed_precondition(format!(
            "the server or its leader has {}, and changes by this program need {}; run `wharf cluster upgrade` to its \
             end, or use the command line of the cluster's release",
            FeatureLevel(level),
            FeatureLevel(OWN)
        )));
    }
    *uses_own_level = level_in_use >= OWN;
    Ok(())
}
