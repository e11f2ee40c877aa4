//! Deletes previews whose time is over, while this server leads.
//!
//! The task has no state. The command checks the time again, so a preview that was deployed meanwhile remains.

use std::time::Duration;

use manager::{
    Request,
    upkeep::{Expiries, preview_expiries},
};
use model::{Name, ObjectKey};
use serde_json::json;
use tokio::time::sleep;

use super::Leader;
use crate::{access::audit::AuditLog, clock, event_loop::EventLoopHandle};

/// The shortest time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(Leader { event_loop, audit, .. }: Leader) {
    let mut views = event_loop.views();
    loop {
        let Expiries { due, next_in } = preview_expiries(&views.borrow_and_update(), clock::now());
        for name in due {
            delete(&event_loop, &audit, name).await;
        }
        let next = sleep(next_in.map_or(Duration::MAX, |left| Duration::from_millis(left.0)));
        sleep(CHECK_INTERVAL).await;
        tokio::select! {
            () = next => {}
            Ok(()) = views.changed() => {}
        }
    }
}

async fn delete(event_loop: &EventLoopHandle, audit: &AuditLog, name: Name) {
    match event_loop
        .request(Request::ClearNamespace { name: name.clone(), is_expired: true, spares_volumes: false })
        .await
    {
        Ok(Ok(_)) => {
            tracing::info!(%name, "a preview has expired and is deleted");
            let (namespaces, about) = ([name.to_string()], [ObjectKey::Namespace(name).to_string()]);
            let who = json!({ "cluster": "previews.deleteAfter" });
            audit.write(json!({ "who": who, "verb": "delete all", "about": about, "namespaces": namespaces, "outcome": "done" }));
        }
        Ok(Err(error)) => {
            tracing::debug!(%name, %error, "a preview was not deleted; the next check tries again")
        }
        Err(_stopped) => {}
    }
}
