//! Decides which message is due for one receiver. Pure.
//!
//! The decision compares the present problems with those in the outbox. So nothing is lost while the queue is full or
//! no leader exists: the difference is announced afterwards. The loss of the [`Memory`] only delays a message.

#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use model::{
    DeployCursor, Millis, Notice, NoticeEvent, Notification, Outbox, ProblemKind, ServiceKey, Timestamp,
};

use super::text::one_line;

/// The time for which a problem has to last.
const SETTLE: Millis = Millis::from_secs(3);
/// The same for failing replicas that have become critical. Their severity changes with each restart.
const SETTLE_FLUCTUATING: Millis = Millis::from_secs(15);
/// The time for which a problem has to be absent.
const QUIET: Millis = Millis::from_secs(15);
/// The same for a problem that has returned within `RELAPSE_WINDOW` after its end.
const QUIET_AFTER_RELAPSE: Millis = Millis::from_secs(600);
/// The time without failing requests after which further ones are a new outage, also if their problem is still open.
const BETWEEN_OUTAGES: Millis = Millis::from_secs(60);
const RELAPSE_WINDOW: Millis = Millis::from_secs(1_800);
/// The longest time for which a problem waits for the result of a rollout.
const MAX_HOLD: Millis = Millis::from_secs(900);
/// A message waits for further notices until none was added for this time, but at most for `MAX_GATHER`.
const GATHER: Millis = Millis::from_secs(3);
const MAX_GATHER: Millis = Millis::from_secs(20);

/// Limits of an outbox. Further problems wait for room.
const MAX_OPEN: usize = 1_000;
/// Further failing routes of one problem cause no message.
pub(super) const MAX_ROUTES: usize = 10;
const MAX_OPEN_TEXT_BYTES: usize = 160;
const MAX_QUEUED_MESSAGES: usize = 20;
const MAX_QUEUED_NOTICES: usize = 100;
const MAX_NOTICES_PER_MESSAGE: usize = 50;

/// Separates the identity of a problem from the number of its occurrence. Each occurrence has its own beginning, and
/// only the last one has an end.
pub(super) const OCCURRENCE: char = '\t';

/// Returns the identity of a problem without the number of its occurrence.
pub(super) fn identity(problem: &str) -> &str {
    problem.split_once(OCCURRENCE).map_or(problem, |(identity, _)| identity)
}

/// The cluster at one moment, as it concerns one receiver.
pub(super) struct Facts<'a> {
    /// By the monotonic clock.
    pub(super) now: Timestamp,
    /// All problems of the cluster, the most urgent first.
    pub(super) problems: Vec<(Cow<'a, Notice>, Interest)>,
    /// The deploys after the cursor of the outbox, oldest first.
    pub(super) deploys: Vec<(DeployCursor, Notice)>,
    /// Whether a problem that is not listed may still exist.
    pub(super) is_in_doubt: &'a dyn Fn(&Notice) -> bool,
    pub(super) is_deleted: &'a dyn Fn(&ServiceKey) -> bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interest {
    Wanted,
    /// A rollout is under way, whose failure will be the one message about it.
    AfterRollout,
    /// The problem does not concern the namespace of the receiver now. It is announced if it did a moment ago, as does
    /// a lost node whose replicas were replaced quickly. The message then has the text of that moment.
    Elsewhere,
    /// The problem is not announced. If it was, it has not ended.
    Unwanted,
}

/// What a leader remembers about one receiver beyond its outbox.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The problems that are not announced yet, since when they exist, and their latest notice for this receiver.
    waiting: BTreeMap<String, (Timestamp, Notice)>,
    /// For open problems.
    absent_since: BTreeMap<String, Timestamp>,
    ended_at: BTreeMap<String, Timestamp>,
    /// The open problems that began soon after their previous end.
    relapsed: BTreeSet<String>,
    /// For open problems: the last time of the outage that the receiver knows.
    outage_until: BTreeMap<String, Timestamp>,
    gathering: Option<Gathering>,
}

#[derive(Clone, Copy, Debug)]
struct Gathering {
    since: Timestamp,
    notices: usize,
    grew_at: Timestamp,
}

/// Adds a message with this id and time of day to the outbox, if one is due.
pub(super) fn plan(outbox: &mut Outbox, memory: &mut Memory, facts: Facts<'_>, (id, at): (u64, Timestamp)) {
    let begun = memory.begun(outbox, &facts);
    let ended = memory.ended(outbox, &facts, &begun);
    let is_complete = memory.has_gathered(begun.len() + ended.len() + facts.deploys.len(), facts.now);
    let queued: usize = outbox.queue.iter().map(|message| message.notices.len()).sum();
    if !is_complete || outbox.queue.len() >= MAX_QUEUED_MESSAGES || queued >= MAX_QUEUED_NOTICES {
        return;
    }
    memory.record(&begun, &ended, facts.now);
    let closed: BTreeSet<&str> = begun.iter().chain(&ended).map(|it| identity(&it.problem)).collect();
    let opened = Vec::from_iter(begun.iter().map(|notice| as_open(notice, outbox)));
    outbox.open.retain(|open| !closed.contains(identity(&open.problem)));
    outbox.open.extend(opened);
    if let Some((cursor, _)) = facts.deploys.last() {
        outbox.deploys = Some(cursor.clone());
    }
    let deploys = facts.deploys.into_iter().map(|(_, notice)| notice);
    let ended = ended.into_iter().filter(|notice| ProblemKind::named(&notice.kind).has_end());
    let mut notices: Vec<Notice> = begun.into_iter().chain(ended).chain(deploys).collect();
    if notices.is_empty() {
        return;
    }
    let omitted = notices.len().saturating_sub(MAX_NOTICES_PER_MESSAGE) as u32;
    notices.truncate(MAX_NOTICES_PER_MESSAGE);
    outbox.queue.push(Notification { id, at, notices, omitted });
}

/// Whether routes fail that the receiver has not been told about.
fn has_spread(notice: &Notice, announced: &Notice) -> bool {
    announced.failing_routes.len() < MAX_ROUTES
        && notice.failing_routes.iter().any(|route| !announced.failing_routes.contains(route))
}

fn fluctuates(notice: &Notice) -> bool {
    matches!(
        ProblemKind::named(&notice.kind),
        ProblemKind::CrashLoop
            | ProblemKind::OutOfMemory
            | ProblemKind::NotReady
            | ProblemKind::RolloutFailed
    )
}

fn is_outage(notice: &Notice) -> bool {
    !notice.failing_routes.is_empty() || notice.kind == ProblemKind::RequestsFail.as_str()
}

/// Returns the notice that the outbox keeps while a problem lasts. It has all announced routes, so that a problem that
/// alternates between them has no further message.
fn as_open(notice: &Notice, outbox: &Outbox) -> Notice {
    let earlier = outbox.open.iter().filter(|open| open.problem == notice.problem);
    let routes = BTreeSet::from_iter(earlier.chain([notice]).flat_map(|it| &it.failing_routes));
    Notice {
        text: one_line(&notice.text, MAX_OPEN_TEXT_BYTES),
        author: None,
        failing_routes: routes.into_iter().take(MAX_ROUTES).cloned().collect(),
        ..notice.clone()
    }
}

fn end_of(open: &Notice, facts: &Facts<'_>) -> Notice {
    let mut end = Notice { event: NoticeEvent::Ended, ..open.clone() };
    if let Some(key) = open.service.as_ref().filter(|key| (facts.is_deleted)(key)) {
        end.text += &format!("; it ended because {key} was deleted");
        end.command = format!("wharf events -n {}", key.namespace);
    }
    end
}

impl Memory {
    fn begun(&mut self, outbox: &Outbox, facts: &Facts<'_>) -> Vec<Notice> {
        let open: BTreeMap<&str, &Notice> = outbox.open.iter().map(|it| (it.problem.as_str(), it)).collect();
        let known = std::mem::take(&mut self.waiting);
        let mut begun = Vec::new();
        for (notice, interest) in &facts.problems {
            let announced = open.get(notice.problem.as_str());
            let change = match announced {
                None => "",
                Some(announced) if notice.severity > announced.severity => "now critical: ",
                Some(announced) if has_spread(notice, announced) => "now worse: ",
                Some(_) if self.is_further_outage(notice, facts.now) => "again: ",
                Some(_) => continue,
            };
            let known = known.get(&notice.problem);
            let (delay, notice) = match (interest, known) {
                (Interest::Wanted, _) if announced.is_some() && fluctuates(notice) => {
                    (SETTLE_FLUCTUATING, &**notice)
                }
                (Interest::Wanted, _) => (SETTLE, &**notice),
                (Interest::AfterRollout, _) => (MAX_HOLD, &**notice),
                (Interest::Elsewhere, Some((_, earlier))) if announced.is_none() => (SETTLE, earlier),
                (Interest::Elsewhere | Interest::Unwanted, _) => continue,
            };
            let since = known.map_or(facts.now, |(since, _)| *since);
            self.waiting.insert(notice.problem.clone(), (since, notice.clone()));
            if facts.now.since(since) >= delay && open.len() + begun.len() < MAX_OPEN {
                begun.push(Notice { text: format!("{change}{}", notice.text), ..notice.clone() });
            }
        }
        begun
    }

    /// Whether the requests of an open problem fail again after they have worked. Notes that an outage continues.
    fn is_further_outage(&mut self, notice: &Notice, now: Timestamp) -> bool {
        if !is_outage(notice) {
            return false;
        }
        let until = self.outage_until.entry(notice.problem.clone()).or_insert(now);
        let is_further = now.since(*until) >= BETWEEN_OUTAGES;
        if !is_further {
            *until = now;
        }
        is_further
    }

    fn ended(&mut self, outbox: &Outbox, facts: &Facts<'_>, begun: &[Notice]) -> Vec<Notice> {
        let present: BTreeSet<&str> = facts.problems.iter().map(|(it, _)| identity(&it.problem)).collect();
        let deployed: BTreeSet<_> = facts.deploys.iter().filter_map(|(_, it)| it.service.as_ref()).collect();
        let known = std::mem::take(&mut self.absent_since);
        let mut ended = Vec::new();
        for open in &outbox.open {
            // Otherwise "resolved" would be the last word about a rollout that has failed.
            let has_failed = open.kind == ProblemKind::RolloutWaiting.as_str()
                && begun
                    .iter()
                    .any(|it| it.kind == ProblemKind::RolloutFailed.as_str() && it.service == open.service);
            if present.contains(identity(&open.problem)) || (!has_failed && (facts.is_in_doubt)(open)) {
                continue;
            }
            let since = known.get(&open.problem).copied().unwrap_or(facts.now);
            self.absent_since.insert(open.problem.clone(), since);
            let quiet = if self.relapsed.contains(&open.problem) { QUIET_AFTER_RELAPSE } else { QUIET };
            // The message about a deploy also says which problems it has repaired.
            let is_repaired = open.service.as_ref().is_some_and(|service| deployed.contains(service));
            if is_repaired || has_failed || facts.now.since(since) >= quiet {
                ended.push(end_of(open, facts));
            }
        }
        ended
    }

    /// Returns whether a message with this number of notices has waited long enough for further ones.
    fn has_gathered(&mut self, notices: usize, now: Timestamp) -> bool {
        let known = self.gathering.take();
        if notices == 0 {
            return false;
        }
        let since = known.map_or(now, |known| known.since);
        let grew_at = known.filter(|known| notices <= known.notices).map_or(now, |known| known.grew_at);
        self.gathering = Some(Gathering { since, notices, grew_at });
        now.since(grew_at) >= GATHER || now.since(since) >= MAX_GATHER
    }

    fn record(&mut self, begun: &[Notice], ended: &[Notice], now: Timestamp) {
        self.gathering = None;
        for notice in begun.iter().chain(ended) {
            self.outage_until.remove(&notice.problem);
        }
        self.ended_at.retain(|_, at| now.since(*at) < RELAPSE_WINDOW);
        let relapsed = begun.iter().filter(|notice| self.ended_at.contains_key(&notice.problem));
        self.relapsed.extend(relapsed.map(|notice| notice.problem.clone()));
        for notice in ended {
            self.relapsed.remove(&notice.problem);
            self.ended_at.insert(notice.problem.clone(), now);
        }
    }
}
