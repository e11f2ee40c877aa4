//! Deletes previews whose time is over, while this server leads.
//!
//! The task has no state. The command checks the time again, so a preview that was deployed meanwhile remains.

use std::time::Duration;

use futures_util::future::OptionFuture;
use manager::{Request, View};
use model::{Name, ObjectKey, Timestamp};
use serde_json::json;

use crate::{access::audit::AuditLog, clock, event_loop::EventLoopHandle};

/// The shortest time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Ends with the event loop.
pub(crate) async fn run(event_loop: EventLoopHandle, audit: AuditLog) {
    let mut views = event_loop.views();
    loop {
        let view = views.borrow_and_update().clone();
        let now = view.clock.cluster_time(clock::now());
        let expiries = expiries(view);
        for (_, name) in expiries.iter().filter(|(at, _)| *at <= now) {
            delete(&event_loop, &audit, name.clone()).await;
        }
        let next = expiries.iter().map(|(at, _)| Duration::from_millis(at.since(now).0)).min();
        let next = OptionFuture::from(next.map(tokio::time::sleep));
        tokio::time::sleep(CHECK_INTERVAL).await;
        tokio::select! {
            Some(()) = next => {}
            changed = views.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

fn expiries(view: View) -> Vec<(Timestamp, Name)> {
    let previews = view.state.previews().filter(|_| view.is_leader);
    previews.filter_map(|preview| Some((view.state.expiry_of(preview)?, preview.name.clone()))).collect()
}

async fn delete(event_loop: &EventLoopHandle, audit: &AuditLog, name: Name) {
    match event_loop.request(Request::ClearNamespace { name: name.clone(), is_expired: true }).await {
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
