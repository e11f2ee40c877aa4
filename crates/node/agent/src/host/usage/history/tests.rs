//! Tests of the store and its answers, in virtual time.

use std::fs;

use proptest::{prelude::*, sample::Index};
use proto::v1::{self, HistorySample, history_sample::Usage};
use tempfile::TempDir;

use super::{
    query,
    record::{Moment, Record, key_of},
    store::{MAX_BYTES, Store},
};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

struct Node {
    data: TempDir,
    now: Moment,
    store: Store,
}

impl Node {
    fn new(max_bytes: u64) -> Node {
        let (data, now) =
            (tempfile::tempdir().unwrap(), Moment { boot: 1, uptime_ms: 0, wall_ms: 1_000 * HOUR });
        Node { store: Store::open(data.path().join("history"), now, max_bytes), data, now }
    }

    fn restart(&mut self) {
        self.store = Store::open(self.data.path().join("history"), self.now, MAX_BYTES);
    }

    fn pass(&mut self, ms: u64) {
        (self.now.uptime_ms, self.now.wall_ms) = (self.now.uptime_ms + ms, self.now.wall_ms + ms);
    }

    /// Records that `web` uses this much CPU for some time.
    fn run(&mut self, ms: u64, cpu_millicores: f32) {
        for _ in 0..ms / 10_000 {
            self.pass(10_000);
            let usage = Usage {
                cpu_millicores,
                memory_peak_share: (cpu_millicores / 10.0).floor() / 10.0,
                ..Usage::default()
            };
            let sample = HistorySample { usage: Some(usage), traffic: None };
            let end_ms = self.store.time_at(self.now.uptime_ms);
            self.store.append(&Record::new(end_ms, 10_000, self.now, [(key_of("shop", "web"), sample)]));
        }
    }

    fn ask(&self, steps: u64, step_ms: u64, max_age_ms: Option<u64>) -> v1::NodeHistory {
        let service = Some(v1::ServiceKey { namespace: "shop".to_owned(), name: "web".to_owned() });
        let request =
            v1::ReadHistory { service, start_age_ms: steps * step_ms, step_ms, end_age_ms: 0, max_age_ms };
        query::answer(&self.store, &request, self.store.time_at(self.now.uptime_ms))
    }

    /// Returns the CPU usage of the last steps, with `-` for gaps.
    fn cpu(&self, steps: u64, step_ms: u64) -> String {
        text(&self.ask(steps, step_ms, None))
    }

    fn files(&self) -> Vec<fs::DirEntry> {
        fs::read_dir(self.data.path().join("history")).unwrap().map(Result::unwrap).collect()
    }

    fn bytes(&self) -> u64 {
        self.files().iter().map(|file| file.metadata().unwrap().len()).sum()
    }
}

fn text(history: &v1::NodeHistory) -> String {
    let cpu = |point: &v1::HistoryPoint| Some(format!("{:.0}", point.sample.as_ref()?.usage?.cpu_millicores));
    history.points.iter().map(|point| cpu(point).unwrap_or("-".to_owned())).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_month_is_kept_with_its_averages_and_older_records_are_deleted() {
    let mut node = Node::new(MAX_BYTES);
    node.run(6 * HOUR, 7.0);
    for _ in 0..6 * 60 {
        node.run(MINUTE, 10.0);
        node.run(MINUTE, 30.0);
    }
    node.run(12 * HOUR - 20_000, 50.0);
    node.run(10_000, 40.0);
    node.run(10_000, 60.0);
    node.restart();
    assert_eq!(node.cpu(4, 6 * HOUR), "20 20 50 50");
    assert!(node.ask(4, 6 * HOUR, None).points.iter().all(|point| point.recorded_ms == 6 * HOUR));
    let peak = |point: &v1::HistoryPoint| point.sample.as_ref().unwrap().usage.unwrap().memory_peak_share;
    assert_eq!(node.ask(4, 6 * HOUR, None).points.iter().map(peak).collect::<Vec<_>>(), [0.3, 0.5, 0.5, 0.6]);
    assert!(node.cpu(30, HOUR).starts_with("7 7 7 7 7 7 20"));
    assert_eq!(node.cpu(3, 10_000), "50 40 60");
    assert!(node.files().len() < 160 && node.bytes() < 95_000, "{} bytes", node.bytes());
    assert_eq!(node.cpu(3, 240 * HOUR), "- - 29");

    node.pass((29 * 24 - 1) * HOUR);
    node.run(HOUR, 1.0);
    node.restart();
    assert!(node.cpu(146, 5 * HOUR).starts_with("- 7 20 20 "), "{}", node.cpu(146, 5 * HOUR));
    assert!(node.files().len() < 35);
}

#[test]
fn records_count_for_the_steps_that_they_overlap() {
    let mut node = Node::new(MAX_BYTES);
    node.run(10_000, 100.0);
    node.run(10_000, 200.0);
    node.pass(2_000);
    assert_eq!(node.cpu(4, 10_000), "- 100 120 200");
    assert_eq!(node.ask(1, 10_000, None).current.unwrap().usage.unwrap().cpu_millicores, 200.0);
    node.pass(MINUTE);
    assert_eq!(node.ask(9, 10_000, None).current, None);
}

#[test]
fn a_new_service_does_not_get_the_records_of_its_name() {
    let mut node = Node::new(MAX_BYTES);
    node.run(30_000, 900.0);
    node.run(10_000, 1.0);
    assert_eq!(text(&node.ask(4, 10_000, Some(10_000))), "- - - 1");
    assert_eq!(text(&node.ask(4, 10_000, Some(5_000))), "- - - 1", "its first seconds count");
    assert_eq!(node.ask(4, 10_000, Some(0)).current, None);
}

#[test]
fn pauses_are_gaps_also_if_the_wall_clock_is_set() {
    let mut node = Node::new(MAX_BYTES);
    node.run(MINUTE, 1.0);
    node.pass(MINUTE);
    node.now.wall_ms += 500 * HOUR;
    node.restart();
    node.run(MINUTE, 2.0);
    node.now = Moment { boot: 2, uptime_ms: MINUTE, wall_ms: node.now.wall_ms + 2 * MINUTE };
    node.restart();
    node.run(MINUTE, 3.0);
    // This boot begins without the time of day.
    node.now = Moment { boot: 3, uptime_ms: MINUTE, wall_ms: MINUTE };
    node.restart();
    node.run(MINUTE, 4.0);
    assert_eq!(node.cpu(8, MINUTE), "1 - 2 - - 3 - 4");
    node.run(2 * HOUR, 5.0);
    assert!(node.cpu(128, MINUTE).starts_with("1 - 2 - - 3 - "), "coarse records keep the gaps");
}

#[test]
fn damaged_and_deleted_files_do_not_hide_later_records() {
    let mut node = Node::new(MAX_BYTES);
    node.run(30_000, 1.0);
    let path = node.files()[0].path();
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    fs::write(path.with_extension("coarse"), "incomplete").unwrap();
    fs::write(path.with_file_name(format!("{}.fine", u64::MAX)), [0; 100]).unwrap();
    node.restart();
    node.run(10_000, 2.0);
    assert_eq!((node.cpu(4, 10_000).as_str(), node.files().len()), ("1 1 - 2", 1));
    fs::remove_dir_all(path.parent().unwrap()).unwrap();
    node.run(10_000, 3.0);
    assert_eq!(node.cpu(2, 10_000), "- 3");
}

#[test]
fn newest_records_wait_in_memory_while_they_cannot_be_written() {
    let mut node = Node::new(MAX_BYTES);
    let obstacle = node.data.path().join("history");
    fs::write(&obstacle, "").unwrap();
    node.run(18 * HOUR, 1.0);
    assert_eq!(node.cpu(6, 3 * HOUR), "- 1 1 1 1 1");
    fs::remove_file(obstacle).unwrap();
    node.run(10_000, 1.0);
    node.restart();
    assert_eq!(node.cpu(6, 3 * HOUR), "- 1 1 1 1 1");
}

#[test]
fn oldest_files_are_deleted_at_the_size_limit() {
    let mut node = Node::new(10_000);
    node.run(HOUR, 1.0);
    assert_eq!(node.cpu(2, 30 * MINUTE), "- 1");
    assert!(node.bytes() <= 10_100, "{} bytes", node.bytes());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    /// A short fuzz run with a fixed seed. The damaged record gets a valid checksum, so that it reaches the decoder.
    #[test]
    fn damaged_files_cause_no_panic_and_later_records_are_answered(
        changes in prop::collection::vec(any::<(Index, u8)>(), 1..4),
        rest: Vec<u8>,
    ) {
        let mut node = Node::new(MAX_BYTES);
        node.run(20_000, 1.0);
        let path = node.files()[0].path();
        let bytes = fs::read(&path).unwrap();
        let (first, second) = bytes.split_at(bytes.len() / 2);
        let mut body = second[8..].to_vec();
        changes.iter().for_each(|(at, byte)| *at.get_mut(&mut body) = *byte);
        fs::write(&path, [first, &second[..4], &crc32fast::hash(&body).to_be_bytes(), &body, &rest].concat()).unwrap();
        node.restart();
        node.ask(200, 10_000, None);
        // The damaged file is coarsened or deleted.
        node.pass(2 * HOUR);
        node.run(20_000, 2.0);
        node.ask(200, 8 * MINUTE, None);
        prop_assert_eq!(node.cpu(1, 10_000), "2");
    }
}
