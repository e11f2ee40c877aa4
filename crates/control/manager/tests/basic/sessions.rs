//! The load of thousands of agents is proportional to their number: each receives its assignments once, nothing is
//! written for known nodes, and heartbeats that arrive together need one round trip to the other servers and one
//! answer each.

use model::Millis;

use crate::many::LargeCluster;

const NODES: u64 = 3_000;
const REPLICAS_EACH: u32 = 2;

#[test]
fn reconnecting_agents_receive_their_assignments_once() {
    let mut many = LargeCluster::new(NODES, REPLICAS_EACH);
    let back = many.reconnect_all();
    assert_eq!(back.full, NODES, "every agent receives one full set");
    assert_eq!(back.replicas, NODES * u64::from(REPLICAS_EACH), "the full sets contain all replicas");
    assert_eq!((back.written, back.increments), (0, 0), "nothing has changed: {back:?}");
    assert_eq!(back.closed, NODES, "every earlier session is closed");
    assert!(back.published <= NODES.div_ceil(1_024), "there is at most one view per batch: {back:?}");
}

#[test]
fn heartbeats_are_answered_together_at_the_next_tick() {
    let mut many = LargeCluster::new(NODES, REPLICAS_EACH);
    let beats = many.heartbeat_all();
    assert_eq!(
        (beats.heard, beats.written, beats.published),
        (0, 0, 0),
        "heartbeats wait for the tick: {beats:?}"
    );
    let tick = many.tick();
    assert_eq!((tick.heard, tick.written, tick.published), (NODES, 0, 0), "{tick:?}");
    let heard = tick.last_heard.expect("heartbeats were answered");
    // The settings allow 500 heartbeats and 1,000 new sessions per second.
    assert_eq!((heard.next, heard.scatter), (Millis::from_secs(5), Millis::from_secs(3)));
    assert_eq!(many.tick().heard, 0, "every heartbeat is answered once");
}
