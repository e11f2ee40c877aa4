//! Uploads and downloads of 32 MiB with curl, over a link with a round trip of 100 ms.

use std::{fs, process::Command};

use tests::{application::compose::succeed, cluster::output_of};

use super::{
    shown::line,
    subjects::{SECURE_HOST, Site, Subject},
};

/// The exit code of curl for a transfer that its time limit has ended. Its speed still counts.
const TIMED_OUT: i32 = 28;

pub(super) fn table(site: &Site, subjects: &[Subject]) -> String {
    // With small packets, the program that delays them would be the limit.
    let link = concat!(env!("CARGO_MANIFEST_DIR"), "/../delay 50 0; ip netns add far; ip link set far netns far mtu 9000 up
        ip link set near mtu 9000 up; ip address add 198.51.100.1/24 dev near; ip -n far address add 198.51.100.2/24 dev far");
    succeed(Command::new("sh").args(["-ec", link]));
    fs::write(site.file("body"), vec![0; 32 << 20]).expect("a file");
    let mut text = String::new();
    for (direction, version) in [("upload", "2"), ("upload", "1.1"), ("download", "2"), ("download", "1.1")] {
        let median = |subject| {
            let mut speeds = [(); 3].map(|()| speed(site, subject, direction, version));
            speeds.sort_by(f64::total_cmp);
            format!("{:.1}", speeds[1] / 1e6)
        };
        text +=
            &line(&format!("HTTP/{version}: {direction} at 100 ms, in MB/s"), subjects.iter().map(median));
    }
    text
}

fn speed(site: &Site, subject: &Subject, direction: &str, version: &str) -> f64 {
    let body = if direction == "upload" { "-H Expect: -T body" } else { "" };
    let line = format!(
        "netns exec far curl -q -fsS -m 5 --noproxy * --cacert tls.crt --http{version} {body} -o /dev/null \
         -w %{{speed_{direction}}} --connect-to ::198.51.100.1:{} https://{SECURE_HOST}/{direction}",
        subject.ports.https
    );
    let output = output_of(Command::new("ip").args(line.split_whitespace()).current_dir(site.file("")));
    assert!([0, TIMED_OUT].contains(&output.code), "{}: {output:#?}", subject.name);
    output.stdout.parse().expect("bytes per second")
}
