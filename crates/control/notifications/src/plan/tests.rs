//! Sequences of problems, with one survey per second, and the messages that they cause.

use model::{ReceiverFormat, Severity};
use proptest::prelude::*;

use super::*;
use crate::examples::{problem, receiver};

struct Script {
    outbox: Outbox,
    memory: Memory,
    now: Timestamp,
    interest: Interest,
    is_in_doubt: bool,
    /// The kind and the severity of all problems.
    trouble: (ProblemKind, Severity),
    /// The routes that fail because of them.
    routes: &'static [&'static str],
    /// The service of a deploy that is not announced yet.
    deployed: Option<&'static str>,
}

impl Script {
    fn new() -> Script {
        let outbox = Outbox::new(receiver(ReceiverFormat::Slack).key);
        let (memory, now) = (Memory::default(), Timestamp(0));
        let (interest, trouble) = (Interest::Wanted, (ProblemKind::CrashLoop, Severity::Critical));
        Script { outbox, memory, now, interest, is_in_doubt: false, trouble, routes: &[], deployed: None }
    }

    /// The reasons of the problems change every second.
    fn pass(&mut self, seconds: u32, problems: &[&str]) -> &mut Script {
        let (kind, severity) = (self.trouble.0.as_str(), Some(self.trouble.1));
        for _ in 0..seconds {
            self.now = self.now + Millis(1_000);
            let deploy = self.deployed.filter(|_| self.outbox.deploys.is_none());
            let deploy = deploy.map(|name| Notice { event: NoticeEvent::Deployed, ..problem(name) });
            let text = format!("second {}", self.now.0 / 1_000);
            let notice = |id| Notice {
                kind: kind.to_owned(),
                severity,
                text: text.clone(),
                failing_routes: self.routes.iter().map(ToString::to_string).collect(),
                ..problem(id)
            };
            let facts = Facts {
                now: self.now,
                problems: problems.iter().map(|id| (Cow::Owned(notice(id)), self.interest)).collect(),
                deploys: deploy.into_iter().map(|notice| (DeployCursor::default(), notice)).collect(),
                is_in_doubt: &|_| self.is_in_doubt,
                is_deleted: &|key| key.name.as_str() == "deleted",
            };
            plan(&mut self.outbox, &mut self.memory, facts, (self.now.0, self.now));
        }
        self
    }

    /// Empties the queue. `+` is a beginning, `-` an end and `^` a deploy.
    fn deliver(&mut self) -> Vec<String> {
        let word = |notice: &Notice| match notice.event {
            NoticeEvent::Began => format!("+{}", identity(&notice.problem)),
            NoticeEvent::Ended => format!("-{}", identity(&notice.problem)),
            NoticeEvent::Deployed | NoticeEvent::Test => format!("^{}", notice.problem),
        };
        let words = |message: Notification| message.notices.iter().map(word).collect::<Vec<_>>().join(" ");
        self.outbox.queue.drain(..).map(words).collect()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_problem_with_short_gaps_has_one_beginning_and_one_end() {
    let mut script = Script::new();
    assert_eq!(script.pass(2, &["web"]).pass(60, &[]).deliver(), NONE);
    for _ in 0..20 {
        script.pass(8, &["web"]).pass(14, &[]);
    }
    assert_eq!(script.deliver(), ["+web"]);
    assert_eq!(script.pass(5, &[]).deliver(), ["-web"]);
    assert_eq!(script.outbox.open, []);
}

#[test]
fn a_problem_that_returns_after_its_end_needs_a_longer_absence() {
    let mut script = Script::new();
    for _ in 0..20 {
        script.pass(10, &["web"]).pass(120, &[]);
    }
    assert_eq!(script.deliver(), ["+web", "-web", "+web"]);
    assert_eq!(script.pass(600, &[]).deliver(), ["-web"]);
}

#[test]
fn problems_that_follow_each_other_closely_share_a_message() {
    let mut script = Script::new();
    script.pass(2, &["a"]).pass(2, &["a", "b"]).pass(60, &["a", "b", "c"]).pass(2, &["c"]).pass(60, &[]);
    assert_eq!(script.deliver(), ["+a +b +c", "-a -b -c"]);
}

#[test]
fn a_steady_stream_of_problems_does_not_postpone_the_message_forever() {
    let names: Vec<String> = (0..25).map(|number| format!("s{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut script = Script::new();
    for count in 1..=names.len() {
        script.pass(1, &names[..count]);
    }
    assert_eq!(script.deliver().len(), 1);
}

#[test]
fn very_many_problems_are_one_message_of_limited_size() {
    let names: Vec<String> = (0..1_200).map(|number| format!("s{number}")).collect();
    let mut script = Script::new();
    script.pass(12, &names.iter().map(String::as_str).collect::<Vec<_>>());
    let [message] = script.outbox.queue.as_slice() else { panic!("{}", script.outbox.queue.len()) };
    assert_eq!((message.notices.len(), message.omitted, script.outbox.open.len()), (50, 950, 1_000));
}

#[test]
fn a_new_leader_without_reports_announces_no_end_and_repeats_no_beginning() {
    let mut script = Script::new();
    assert_eq!(script.pass(10, &["a", "b"]).deliver(), ["+a +b"]);
    (script.memory, script.is_in_doubt) = (Memory::default(), true);
    assert_eq!(script.pass(100, &[]).deliver(), NONE);
    script.is_in_doubt = false;
    assert_eq!(script.pass(5, &[]).pass(60, &["a"]).deliver(), ["-b"]);
}

#[test]
fn a_problem_that_no_longer_concerns_the_receiver_has_not_ended() {
    let mut script = Script::new();
    script.pass(10, &["a"]).interest = Interest::Unwanted;
    assert_eq!(script.pass(60, &["a", "b"]).deliver(), ["+a"]);
    assert_eq!(script.pass(60, &[]).deliver(), ["-a"]);
}

#[test]
fn a_problem_that_concerned_a_namespace_for_a_moment_is_announced_with_the_text_of_that_moment() {
    let mut script = Script::new();
    script.pass(1, &["a"]).interest = Interest::Elsewhere;
    assert_eq!(script.pass(60, &["a", "b"]).deliver(), ["+a"]);
    assert_eq!(script.outbox.open[0].text, "second 1");
}

#[test]
fn a_warning_that_becomes_critical_has_one_further_message_unless_a_replica_merely_restarts() {
    for (kind, seconds, expected) in [
        (ProblemKind::DiskFull, 10, &["+a", "+a", "-a"][..]),
        (ProblemKind::CrashLoop, 10, &["+a", "-a"]),
        (ProblemKind::CrashLoop, 30, &["+a", "+a", "-a"]),
    ] {
        let mut script = Script::new();
        for severity in [Severity::Warning, Severity::Critical].repeat(3) {
            script.trouble = (kind, severity);
            script.pass(seconds, &["a"]).memory = Memory::default();
        }
        assert_eq!(script.pass(30, &[]).deliver(), expected);
    }
}

#[test]
fn each_further_route_that_fails_has_one_message() {
    let mut script = Script::new();
    for (routes, messages) in [(&[][..], 1), (&["a.test"], 1), (&["b.test"], 1), (&["a.test"], 0), (&[], 0)] {
        script.routes = routes;
        assert_eq!(script.pass(30, &["a"]).deliver().len(), messages, "{routes:?}");
    }
}

#[test]
fn the_outage_of_another_namespace_causes_no_further_message() {
    let mut script = Script::new();
    script.pass(1, &["a"]);
    (script.interest, script.routes) = (Interest::Elsewhere, &["other.test"]);
    assert_eq!(script.pass(60, &["a"]).deliver(), ["+a"]);
}

#[test]
fn a_further_outage_has_a_message_while_its_problem_is_damped() {
    let mut script = Script::new();
    script.trouble.0 = ProblemKind::RequestsFail;
    for pause in [120, 120, 30, 700] {
        script.pass(200, &["web"]).pass(pause, &[]);
    }
    assert_eq!(script.deliver(), ["+web", "-web", "+web", "+web", "-web"]);
}

#[test]
fn a_waiting_rollout_ends_in_the_message_about_its_failure() {
    let mut script = Script::new();
    script.trouble.0 = ProblemKind::RolloutWaiting;
    script.pass(10, &["web"]).deliver();
    script.outbox.open[0].problem = "waiting".to_owned();
    (script.trouble.0, script.is_in_doubt) = (ProblemKind::RolloutFailed, true);
    assert_eq!(script.pass(60, &["web\t2"]).deliver(), ["+web -waiting"]);
}

#[test]
fn the_end_of_a_problem_says_if_its_service_was_deleted() {
    let mut script = Script::new();
    let ends = &script.pass(10, &["deleted", "web"]).pass(30, &[]).outbox.queue[1].notices;
    assert!(ends[0].text.ends_with("shop/deleted was deleted") && !ends[1].text.contains("deleted"));
    assert_eq!([&ends[0].command, &ends[1].command], ["wharf events -n shop", "wharf logs shop/web"]);
}

#[test]
fn neither_a_new_reason_nor_a_problem_beyond_a_full_queue_changes_the_outbox() {
    let mut script = Script::new();
    let announced = script.pass(10, &["a"]).outbox.clone();
    assert_eq!(script.pass(600, &["a"]).outbox, announced);
    let mut outbox_after = |names: std::ops::Range<u32>| {
        for number in names {
            script.pass(30, &[&format!("s{number}")]);
        }
        script.outbox.clone()
    };
    assert_eq!(outbox_after(0..20), outbox_after(20..100));
}

#[test]
fn each_failed_deploy_is_one_message_and_so_is_the_one_that_repairs_it() {
    let mut script = Script::new();
    script.interest = Interest::AfterRollout;
    script.pass(600, &["crashes"]).interest = Interest::Wanted;
    assert_eq!(script.pass(60, &["web\t2"]).pass(60, &["web\t3"]).deliver(), ["+web", "+web"]);
    script.deployed = Some("web");
    assert_eq!(script.pass(60, &[]).deliver(), ["-web ^web"]);
}

#[test]
fn a_full_queue_postpones_the_difference_and_loses_nothing() {
    let names: Vec<String> = (0..30).map(|number| format!("s{number}")).collect();
    let mut script = Script::new();
    for name in &names {
        script.pass(10, &[name]).pass(20, &[]);
    }
    assert_eq!(script.pass(60, &["last"]).deliver().len(), MAX_QUEUED_MESSAGES);
    assert_eq!(script.pass(1, &["last"]).deliver(), ["+last"]);
}

proptest! {
    #[test]
    fn beginnings_and_ends_alternate_and_finally_match_the_problems(
        steps in prop::collection::vec((1..25u32, prop::sample::subsequence(vec!["a", "b", "c"], 0..=3), 0..8u8), 1..30),
    ) {
        let (mut script, mut messages) = (Script::new(), Vec::new());
        for (seconds, problems, accident) in &steps {
            script.is_in_doubt = *accident == 0;
            match accident {
                1 => script.memory = Memory::default(),
                2 => messages.extend(script.deliver()),
                _ => {}
            }
            script.pass(*seconds, problems);
        }
        let last = &steps[steps.len() - 1].1;
        script.is_in_doubt = false;
        messages.extend(script.deliver());
        messages.extend(script.pass(630, last).deliver());
        let mut open = BTreeSet::new();
        for (sign, name) in messages.iter().flat_map(|words| words.split(' ')).map(|word| word.split_at(1)) {
            let is_change = if sign == "+" { open.insert(name) } else { open.remove(name) };
            prop_assert!(is_change, "{:?}", messages);
        }
        prop_assert_eq!(open, last.iter().copied().collect::<BTreeSet<_>>());
    }
}

#[test]
fn each_outage_of_the_whole_cluster_is_one_message() {
    let mut script = Script::new();
    script.trouble = (ProblemKind::ClusterWasDown, Severity::Warning);
    for _ in 0..2 {
        assert_eq!(script.pass(90, &["down"]).pass(60, &[]).deliver(), ["+down"]);
    }
}
