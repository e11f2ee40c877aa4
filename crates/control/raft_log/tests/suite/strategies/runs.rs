//! Strategies for runs and the steps that change them.

use std::sync::Arc;

use model::{Attempt, AttemptRules, AwaitedRun, Ending, Halt, Run, RunCause, RunNumber, RunResult, Runs};
use proptest::{collection::vec, option, prelude::*};
use store::RunStep;

use super::{exit, node_id, number, replica_id, slot, span, text, time};

pub(crate) fn run_number() -> impl Strategy<Value = RunNumber> {
    (1_u64..).prop_map(RunNumber)
}

pub(crate) fn awaited_run() -> impl Strategy<Value = Option<AwaitedRun>> {
    option::of(prop_oneof![Just(AwaitedRun::Due), run_number().prop_map(AwaitedRun::Created)])
}

pub(crate) fn runs() -> BoxedStrategy<Runs> {
    let some = (vec(run().prop_map(Arc::new), 0..3), any::<u64>(), time())
        .prop_map(|(kept, failures, scheduled_until)| Runs { kept, failures, scheduled_until });
    prop_oneof![Just(Runs::default()), some].boxed()
}

fn run() -> impl Strategy<Value = Run> {
    let attempt = (replica_id(), slot(), option::of(node_id()), option::of(time()), option::of(ending()))
        .prop_map(|(replica, slot, node, started_at, end)| Attempt { replica, slot, node, started_at, end });
    (
        run_number(),
        number(),
        cause(),
        any::<u32>(),
        time(),
        option::of(halt()),
        vec(attempt, 0..3),
        option::of(ending()),
    )
        .prop_map(|(number, revision, cause, slots, created_at, halt, attempts, end)| Run {
            number,
            revision,
            cause,
            slots,
            created_at,
            halt,
            attempts,
            end,
        })
}

fn cause() -> impl Strategy<Value = RunCause> {
    prop_oneof![
        Just(RunCause::Change),
        any::<u64>().prop_map(|key| RunCause::Request { key }),
        time().prop_map(|at| RunCause::Schedule { at }),
        Just(RunCause::PreDeploy),
        any::<u64>().prop_map(|key| RunCause::Attached { key }),
    ]
}

fn halt() -> impl Strategy<Value = Halt> {
    prop_oneof![Just(Halt::Cancelled), Just(Halt::Restored)]
}

fn ending() -> BoxedStrategy<Ending> {
    let results = [RunResult::Succeeded, RunResult::Failed, RunResult::Cancelled, RunResult::Unknown];
    (time(), proptest::sample::select(results.to_vec()), option::of(exit()), option::of(text()))
        .prop_map(|(at, result, exit, reason)| Ending { at, result, exit, reason })
        .boxed()
}

pub(crate) fn attempt_rules() -> impl Strategy<Value = AttemptRules> {
    (option::of(span()), any::<bool>(), any::<bool>()).prop_map(|(timeout, is_attached, may_have_started)| {
        AttemptRules { timeout, is_attached, may_have_started }
    })
}

pub(crate) fn run_step() -> BoxedStrategy<RunStep> {
    prop_oneof![
        (cause(), number()).prop_map(|(cause, revision)| RunStep::Create { cause, revision }),
        (run_number(), halt()).prop_map(|(run, halt)| RunStep::Halt { run, halt }),
        (run_number(), replica_id(), slot()).prop_map(|(run, id, slot)| RunStep::Attempt { run, id, slot }),
        (run_number(), replica_id(), time()).prop_map(|(run, id, at)| RunStep::Started { run, id, at }),
        replica_id().prop_map(|id| RunStep::Stop { id }),
        (run_number(), replica_id(), option::of(ending())).prop_map(|(run, id, end)| RunStep::EndAttempt {
            run,
            id,
            end
        }),
        (run_number(), ending()).prop_map(|(run, end)| RunStep::End { run, end }),
        (time(), option::of(text())).prop_map(|(until, skipped)| RunStep::Schedule { until, skipped }),
    ]
    .boxed()
}
