use super::*;

#[derive(Default)]
struct Script {
    recorder: Recorder,
    stored: Vec<Event>,
    now: Timestamp,
    lacks_reports: bool,
}

impl Script {
    /// Returns the new events.
    fn pass(&mut self, seconds: u32, problems: &[Problem]) -> Vec<String> {
        let known = self.stored.len();
        let findings =
            Findings { problems: problems.to_vec(), is_complete: !self.lacks_reports, ..Findings::default() };
        for _ in 0..seconds {
            self.now = self.now + Millis(1_000);
            let due = self.recorder.events(self.stored.iter(), &findings, self.now);
            self.stored.extend(due);
        }
        self.stored[known..].iter().map(|event| event.kind.to_string()).collect()
    }
}

const NONE: [&str; 0] = [];

fn lost() -> Problem {
    let subject = Subject::Node("a".parse().unwrap());
    Problem::new(ProblemKind::NodeLost, Severity::Warning, subject, "down".to_owned(), String::new())
}

#[test]
fn an_outage_has_its_own_beginning_and_end_within_those_of_its_cause() {
    let mut script = Script::default();
    let service = ServiceKey { namespace: "shop".parse().unwrap(), name: "web".parse().unwrap() };
    let failing_routes = vec![FailingRoute { service: service.clone(), name: "shop.test".to_owned() }];
    assert_eq!(script.pass(10, &[lost()]), ["warning: node a: node lost: down"]);
    assert_eq!(
        script.pass(23, &[Problem { severity: Severity::Critical, failing_routes, ..lost() }]),
        [
            "critical: node a: node lost: down",
            "critical: route shop.test: requests fail: caused by node a: node lost"
        ]
    );
    assert_eq!(script.pass(60, &[lost()]), ["resolved: route shop.test: requests fail: it lasted 20.0s"]);
    assert_eq!(script.stored[3].service, Some(service));
}

#[test]
fn a_new_leader_repeats_no_beginning_and_records_the_end_once_it_has_all_reports() {
    let mut script = Script::default();
    script.pass(10, &[lost()]);
    (script.recorder, script.lacks_reports) = (Recorder::default(), true);
    assert_eq!(script.pass(10, &[lost()]), NONE);
    assert_eq!(script.pass(40, &[]), NONE);
    script.lacks_reports = false;
    assert_eq!(script.pass(100, &[]), ["resolved: node a: node lost: it lasted 57.0s"]);
}

#[test]
fn a_problem_that_flaps_each_minute_has_few_events() {
    let mut script = Script::default();
    for _ in 0..60 {
        script.pass(10, &[lost()]);
        script.pass(50, &[]);
    }
    assert_eq!(script.stored.len(), 7);
}

#[test]
fn short_problems_and_those_of_tokens_have_no_events() {
    let mut script = Script::default();
    assert_eq!(script.pass(2, &[lost()]), NONE);
    assert_eq!(
        script.pass(60, &[Problem { subject: Subject::Token("ci".parse().unwrap()), ..lost() }]),
        NONE
    );
}

#[test]
fn each_outage_of_all_hosts_is_one_event() {
    let mut script = Script::default();
    let down = [Problem { kind: ProblemKind::ClusterWasDown, subject: Subject::Cluster, ..lost() }];
    for _ in 0..2 {
        assert_eq!(script.pass(90, &down).len(), 1);
        assert_eq!(script.pass(100, &[]), NONE);
    }
}
