//! Waits for the clients of a sleeping replica, and for its programs after a wake.

use std::{
    fs::{self, DirEntry},
    sync::Arc,
    time::{Duration, Instant},
};

use agent_core::{Condition, ContainerId, Event, GateOrder, GateState};
use error_chain::chain;
use model::{Protocol, ReplicaId, Sleep};
use tokio::{io::Interest, sync::oneshot, time::sleep};

use crate::{
    async_fd,
    event::{EventSender, LoopEvent},
    host::{Host, gates::Gate, runtime_id},
    tasks::spawn_contained,
};

/// A wake is observed after this part of its age, within these limits. So the pauses add little to any start.
const AGE_SHARE: u32 = 32;
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(20);

/// The longest time for which clients wait for a program that listens, but is still starting. No proxy repeats the requests
/// to published ports and to names of services.
const MAX_SETTLING: Duration = Duration::from_secs(5);

/// Executes [`agent_core::Action::Gate`].
pub(crate) async fn set_gate(host: &Host, replica: ReplicaId, order: GateOrder, events: &EventSender) {
    let set = host.blocking(move |host| host.set_gate(replica, order)).await;
    let result = set.map_err(Into::into).flatten().map_err(|error| chain(&*error));
    let closed = host.gates.closed(replica).filter(|_| result == Ok(GateState::Closed));
    // Sending fails only while the agent ends.
    let _ = events.send(LoopEvent::Core(Event::Gated { replica, result }));
    if let Some(gate) = closed {
        let (mut opened, events) = (gate.opened.subscribe(), events.clone());
        spawn_contained(async move {
            let knock = || drop(events.send(LoopEvent::Core(Event::Knocked { replica })));
            tokio::select! {
                _ = opened.changed() => {}
                Err(error) = report_knocks(&gate, knock) => {
                    tracing::warn!(%replica, %error, "a replica wakes, because its connections cannot be watched");
                    knock();
                }
            }
        });
    }
}

async fn report_knocks(gate: &Gate, knock: impl Fn()) -> std::io::Result<()> {
    let watched = async_fd::watch(&gate.inner, Interest::READABLE)?;
    loop {
        watched.readable().await?.clear_ready();
        while gate.receive()? {
            knock();
            tokio::task::yield_now().await;
        }
    }
}

/// Wakes a replica for a command of a user. It stays awake until the result is dropped.
pub(crate) async fn visit(host: &Host, replica: ReplicaId, events: &EventSender) -> Arc<()> {
    let (visit, begun) = (host.gates.visit(replica), Instant::now());
    // If sending fails, the agent ends, and drops `answer`.
    let _ = events.send(LoopEvent::Core(Event::Knocked { replica }));
    loop {
        let (answer, answered) = oneshot::channel();
        let _ = events.send(LoopEvent::GetObserved { replica, answer });
        let seen = answered.await.ok().flatten().filter(|seen| !seen.instruction.halts());
        if seen.is_none_or(|seen| seen.sleep == Sleep::Awake) || !pause(begun).await {
            return visit;
        }
    }
}

/// Waits for [`Condition::Reopened`] or [`Condition::Settled`]. The end of the container also ends the wait.
pub(super) async fn await_program(host: &Host, id: &ContainerId, condition: Condition) {
    let begun = Instant::now();
    while observe(host, id, has_reopened).await == Some(false) && pause(begun).await {}
    // Between two steps of a start, all processes can be waiting for a moment.
    let (listening_since, mut calm_samples) = (Instant::now(), 0);
    while condition == Condition::Settled && listening_since.elapsed() < MAX_SETTLING {
        calm_samples = if observe(host, id, is_starting).await == Some(true) { 0 } else { calm_samples + 1 };
        if calm_samples == 2 {
            return;
        }
        pause(listening_since).await;
    }
}

/// Returns `false` if the wake has taken too long.
async fn pause(begun: Instant) -> bool {
    sleep((begun.elapsed() / AGE_SHARE).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
    model::Millis::from(begun.elapsed()) < Sleep::MAX_WAKE
}

async fn observe(
    host: &Host,
    id: &ContainerId,
    look: fn(&Host, &ContainerId) -> Option<bool>,
) -> Option<bool> {
    let id = id.clone();
    host.blocking(move |host| look(host, &id)).await.ok()?
}

fn has_reopened(host: &Host, id: &ContainerId) -> Option<bool> {
    host.runtime.pid(&runtime_id(id).ok()?).ok()??;
    let declared = Vec::from_iter(host.sandbox(id.replica)?.template.ports.iter().map(|port| port.port));
    let awaited = host.gates.closed(id.replica)?.awaited_ports(&declared);
    let mut open = host.listeners(id.replica).ok()?;
    open.retain(|listener| listener.protocol == Protocol::Tcp);
    Some(!open.is_empty() && awaited.iter().all(|port| open.iter().any(|listener| listener.port == *port)))
}

/// Whether a thread computes or waits for a disk, or a command runs that did not before the sleep, such as a step of the
/// entrypoint. Source: proc_pid_stat(5).
fn is_starting(host: &Host, id: &ContainerId) -> Option<bool> {
    let is_busy = |thread: DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
    };
    let threads = |pid: &i32| fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let processes = host.runtime.processes(&runtime_id(id).ok()?).ok()?;
    Some(
        host.gates.closed(id.replica)?.has_new_commands(&processes)
            || processes.iter().flat_map(threads).any(is_busy),
    )
}
