//! A linearizability checker: decides whether concurrent operations could have happened in some sequential order.
//!
//! This is the search by Wing and Gong with Lowe's cache. It selects any operation that began before the first
//! remaining one ended, applies it to the state and continues. Combinations of state and completed operations are not
//! examined twice. Sources: Wing and Gong, "Testing and verifying concurrent objects" (1993); Lowe, "Testing for
//! linearizability" (2017).
//!
//! An operation without a response may have happened at any time after it began, or never.
//!
//! Three rules reduce the search without affecting its result:
//! - A read that matches the current state is applied immediately, because it cannot prevent any other operation.
//! - An operation without a response that would change nothing is skipped, which is the same as if it had not happened.
//! - Of several equal operations without responses, the one that began first is applied first.

use std::collections::BTreeSet;

/// An operation with the times of its request and response. Each of these events has a unique time.
#[derive(Clone, Debug)]
pub struct Operation<A> {
    pub began: u64,
    /// `None` if there was no response.
    pub ended: Option<u64>,
    pub action: A,
}

/// The set of completed operations, with one bit per operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CompletedSet(Vec<u64>);

impl CompletedSet {
    fn has(&self, at: usize) -> bool {
        self.0[at / 64] >> (at % 64) & 1 == 1
    }

    fn with(&self, at: usize) -> CompletedSet {
        let mut next = self.clone();
        next.0[at / 64] |= 1 << (at % 64);
        next
    }
}

/// The sequential specification of an operation.
pub trait SequentialModel<S>: PartialEq {
    /// Returns the states that can result from the operation; none if its response is impossible in `state`.
    fn after(&self, state: &S) -> Vec<S>;

    /// Whether the operation never changes the state.
    fn is_read_only(&self) -> bool;
}

/// Whether a sequential order exists that explains all responses.
pub fn is_linearizable<A: SequentialModel<S>, S: Clone + Ord>(
    operations: &[Operation<A>],
    initial: S,
) -> bool {
    // Later items on the stack are tried first, so this starts with the operation that ended first.
    let mut order: Vec<usize> = (0..operations.len()).collect();
    order.sort_by_key(|&at| {
        std::cmp::Reverse((operations[at].ended.unwrap_or(u64::MAX), operations[at].began))
    });
    let nothing = CompletedSet(vec![0; operations.len().div_ceil(64)]);
    let mut tried = BTreeSet::from([(nothing.clone(), initial.clone())]);
    let mut stack = vec![(nothing, initial)];
    while let Some((done, state)) = stack.pop() {
        let Some(steps) = steps(operations, &order, &done, &state) else { return true };
        for reached in steps {
            if tried.insert(reached.clone()) {
                stack.push(reached);
            }
        }
    }
    false
}

/// Returns the possible next operations; `None` if all operations with responses are completed.
fn steps<A: SequentialModel<S>, S: Clone + Ord>(
    operations: &[Operation<A>],
    order: &[usize],
    done: &CompletedSet,
    state: &S,
) -> Option<Vec<(CompletedSet, S)>> {
    let left = || order.iter().copied().filter(|&at| !done.has(at));
    let horizon = left().filter_map(|at| operations[at].ended).min()?;
    let mut steps = Vec::new();
    for at in left().filter(|&at| operations[at].began < horizon) {
        let Operation { began, ended, action } = &operations[at];
        let states = action.after(state);
        if action.is_read_only() && states == [state.clone()] {
            return Some(vec![(done.with(at), state.clone())]);
        }
        let is_first = |other: usize| {
            let Operation { began: before, ended, action: same } = &operations[other];
            !(ended.is_none() && before < began && same == action)
        };
        if ended.is_none() && !left().all(is_first) {
            continue;
        }
        let changes = states.into_iter().filter(|after| ended.is_some() || after != state);
        steps.extend(changes.map(|after| (done.with(at), after)));
    }
    Some(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Register {
        Write(u32),
        Read(u32),
    }
    use Register::{Read, Write};

    fn check(operations: &[(u64, Option<u64>, Register)]) -> bool {
        let operations: Vec<Operation<Register>> =
            operations.iter().map(|&(began, ended, action)| Operation { began, ended, action }).collect();
        is_linearizable(&operations, 0)
    }

    impl SequentialModel<u32> for Register {
        fn after(&self, state: &u32) -> Vec<u32> {
            match *self {
                Write(value) => vec![value],
                Read(value) if *state == value => vec![*state],
                Read(_) => Vec::new(),
            }
        }

        fn is_read_only(&self) -> bool {
            matches!(self, Read(_))
        }
    }

    #[test]
    fn write_without_effect_can_be_ordered_later_where_it_has_one() {
        // The second write of 1 must come after the write of 2, although it would also fit where it has no effect.
        let history = [
            (1, Some(2), Write(1)),
            (3, Some(10), Write(1)),
            (4, Some(5), Write(2)),
            (6, Some(7), Read(2)),
            (8, Some(9), Read(1)),
        ];
        assert!(check(&history));
    }

    #[test]
    fn sequential_operations_keep_their_order() {
        assert!(check(&[(1, Some(2), Write(1)), (3, Some(4), Read(1))]));
        assert!(!check(&[(1, Some(2), Write(1)), (3, Some(4), Read(0))]));
        assert!(check(&[]));
    }

    #[test]
    fn overlapping_operations_can_have_any_order() {
        assert!(check(&[(1, Some(4), Write(1)), (2, Some(3), Read(0))]));
        assert!(check(&[(1, Some(4), Write(1)), (2, Some(3), Read(1))]));
        // Once a read has returned the new value, later reads must return it as well.
        assert!(!check(&[(1, Some(9), Write(1)), (2, Some(3), Read(1)), (4, Some(5), Read(0))]));
    }

    #[test]
    fn operations_without_a_response_happen_at_most_once() {
        assert!(check(&[(1, None, Write(1)), (2, Some(3), Read(0))]));
        assert!(check(&[(1, None, Write(1)), (2, Some(3), Read(1))]));
        assert!(check(&[(1, None, Write(1)), (2, Some(3), Read(0)), (4, Some(5), Read(1))]));
        let and_back =
            [(1, None, Write(1)), (2, Some(3), Read(1)), (4, Some(5), Write(2)), (6, Some(7), Read(1))];
        assert!(!check(&and_back));
        // An operation cannot take effect before it began.
        assert!(!check(&[(1, Some(2), Read(1)), (3, None, Write(1))]));
    }

    #[test]
    fn many_overlapping_operations_are_checked_quickly() {
        let writes = (0..10).map(|n| (n, None, Write(n as u32 + 1)));
        let reads = (0..10).map(|n| (100 + 2 * n, Some(101 + 2 * n), Read(n as u32 + 1)));
        let history: Vec<_> = writes.chain(reads).collect();
        assert!(check(&history));
    }
}
