//! Computes the points that a server requests from the records.

use proto::{
    history::{INTERVAL_MS, MAX_POINTS, MAX_RANGE_MS},
    v1::{self, HistorySample},
};

use super::{
    record::{HOST, key_of},
    store::Store,
};

/// The greatest age of a record that still describes the present.
const MAX_CURRENT_AGE_MS: u64 = 5 * INTERVAL_MS / 2;
/// Added to the times of the history, because a range can begin before their zero.
const SHIFT_MS: u64 = 2 * MAX_RANGE_MS;

/// Returns the average of each step over the time for which it has records. A record that overlaps several steps counts
/// for each of them in proportion.
pub(super) fn answer(store: &Store, request: &v1::ReadHistory, now_ms: u64) -> v1::NodeHistory {
    let key = request.service.as_ref().map_or(HOST, |key| key_of(&key.namespace, &key.name));
    let shifted = |time_ms: u64| time_ms.saturating_add(SHIFT_MS);
    let [start, end, created] =
        [request.start_age_ms, request.end_age_ms, request.max_age_ms.unwrap_or(now_ms)]
            .map(|age_ms| shifted(now_ms).saturating_sub(age_ms));
    let step = request.step_ms.max(1);
    let count = end.saturating_sub(start).div_ceil(step).min(MAX_POINTS);
    let mut sums = vec![(HistorySample::default(), 0); count as usize];
    let mut current = None;
    // The record in which a service was created counts, because it may have the only run of a job.
    for record in store.records_after(start.max(created).saturating_sub(SHIFT_MS)) {
        let sample = record.sample(key);
        let (mut from, to) = (shifted(record.start_ms()).max(start), shifted(record.end_ms).min(end));
        while from < to {
            let Some((sum, recorded_ms)) = sums.get_mut(((from - start) / step) as usize) else { break };
            let overlap_ms = (to - from).min(step - (from - start) % step);
            sum.add(&sample, overlap_ms as f32);
            *recorded_ms += overlap_ms;
            from += overlap_ms;
        }
        current = (now_ms.saturating_sub(record.end_ms) <= MAX_CURRENT_AGE_MS).then_some(sample);
    }
    let point = |(sum, recorded_ms): (HistorySample, u64)| {
        let sample = (recorded_ms > 0).then(|| {
            let mut average = HistorySample::default();
            average.add(&sum, 1.0 / recorded_ms as f32);
            average
        });
        v1::HistoryPoint { sample, recorded_ms, is_partial: false }
    };
    v1::NodeHistory { points: sums.into_iter().map(point).collect(), current }
}
