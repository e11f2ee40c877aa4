//! Property test: after any sequence of events and crashes, exactly the desired replicas run.
//!
//! On the way, two attempts of a container must never run at the same time, no replica may be stopped while the load
//! balancer sends it connections, and none may start without a lease that it needs. Attempts of runs start at most once,
//! and their results are true and final.

use crate::world::{Op, World};
use proptest::prelude::*;

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        5 => (0u8..6, 0u8..5).prop_map(|(replica, desired)| Op::Desire { replica, desired }),
        2 => Just(Op::Dispatch),
        1 => Just(Op::DispatchGap),
        25 => any::<u8>().prop_map(Op::Execute),
        2 => any::<u8>().prop_map(Op::ExecuteBadly),
        4 => any::<u8>().prop_map(Op::ContainerExits),
        6 => (0u16..3_000).prop_map(Op::Pass),
        2 => Just(Op::Crash),
        1 => Just(Op::CrashBeforeSave),
        3 => (0u16..8_000).prop_map(Op::Lease),
        1 => Just(Op::HostRestart),
        2 => Just(Op::BeginBatch),
        6 => Just(Op::EndBatch),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn converges_to_the_desired_state_after_any_events(ops in prop::collection::vec(op(), 0..250)) {
        let mut world = World::new();
        for op in ops {
            world.perform(op);
        }
        world.perform(Op::EndBatch);
        world.settle();
        world.assert_converged();
        world.assert_lease_ends();
    }
}
