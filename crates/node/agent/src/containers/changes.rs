//! Reports the volumes whose databases a replica has not changed. See [`model::Observed::unchanged_volumes`].

use std::{future::pending, time::Duration};

use agent_core::{ContainerId, Event};
use model::{Name, ReplicaId};
use tokio::{io::Interest, time::sleep};
use volumes::{Comparison, DatabaseWatch};

use crate::{
    async_fd,
    event::{EventSender, LoopEvent},
    host::{Compared, Host, Occasion},
};

/// The shortest time between two comparisons. Uploads beside a database cause them too.
const PAUSE: Duration = Duration::from_millis(500);

/// Reports while a container runs, until the result can no longer change.
pub(crate) async fn watch(host: &Host, id: &ContainerId, events: &EventSender) {
    let (mut occasion, mut reported, mut spent) = (Occasion::Search, None, DatabaseWatch::default());
    while let Some(Compared { volumes, watch, left }) = compare(host, id.replica, occasion, spent).await {
        if reported.as_ref() != Some(&volumes) {
            send(events, id.replica, reported.insert(volumes));
        }
        let Some(left) = left else { return };
        sleep(PAUSE).await;
        occasion = tokio::select! {
            () = written(&watch) => Occasion::Write,
            () = sleep(left) => Occasion::Search,
        };
        spent = watch;
    }
}

async fn written(watch: &DatabaseWatch) {
    let Some(descriptor) = watch.descriptor() else { return pending().await };
    // After an error, the comparison is only repeated too early.
    if let Ok(notify) = async_fd::watch(&descriptor, Interest::READABLE) {
        let _ = notify.readable().await;
    }
}

/// Reports before the exit or the failed start of a container is, which can fail a rollout.
pub(crate) async fn report(host: &Host, replica: ReplicaId, events: &EventSender) {
    if let Some(compared) = compare(host, replica, Occasion::Exit, DatabaseWatch::default()).await {
        send(events, replica, &compared.volumes);
    }
}

/// Closes the `spent` watch on the way, because that blocks for some milliseconds.
async fn compare(
    host: &Host,
    replica: ReplicaId,
    occasion: Occasion,
    spent: DatabaseWatch,
) -> Option<Compared> {
    host.sandbox(replica)?.template.mounts().find(|mount| mount.keeps_writes())?;
    let found = host.blocking(move |host| {
        drop(spent);
        host.compare_volumes(replica, occasion)
    });
    found.await.unwrap_or_else(|_| Some(Compared::default()))
}

fn send(events: &EventSender, replica: ReplicaId, volumes: &[(Name, Comparison)]) {
    let with =
        |result| volumes.iter().filter(|(_, it)| *it == result).map(|(name, _)| name.clone()).collect();
    let (unchanged, until_stop) = (with(Comparison::Unchanged), with(Comparison::UnchangedUntilStop));
    // Fails only while the agent ends.
    let _ = events.send(LoopEvent::Core(Event::VolumesCompared { replica, unchanged, until_stop }));
}
