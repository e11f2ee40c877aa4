//! Gives new nodes the demo image while a service uses it. After the restore of a cluster, no node has one to copy.

use std::time::Duration;

use super::Leader;
use crate::images::demo;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run(Leader { event_loop, relays, .. }: Leader) {
    // These are not asked again and again, because each attempt would fill their disks.
    let mut failed = Vec::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let view = event_loop.local_view();
        let is_used = view.state.used_images().any(|image| demo::is_named_by(&image.reference));
        if is_used && demo::lacking(&view.observed) != failed {
            demo::create(&event_loop, &relays).await;
            failed = demo::lacking(&event_loop.local_view().observed);
        }
    }
}
