//! A Compose project in `/srv/shop` of a host, and the commands that its user types there.

use std::{fs, time::Duration};

use serde_json::json;

use crate::{archive, busybox, host::Host, wait_for};

/// In each file, `*idle` stands for a service that does nothing. `*brief` is one whose deploys are not watched for
/// crashes, for tests of other subjects.
const ANCHORS: &str = "\
x-idle: &idle {image: 'box:1', command: sleep 9999, stop_grace_period: 0s, restart: always}
x-brief: &brief {<<: *idle, x-wharf: {update: {minReady: 1s, watch: 0s}}}
";

#[derive(Debug)]
pub struct Project<'a>(pub &'a Host);

impl Project<'_> {
    /// Loads the images `box:1`, `db:1` with the `VOLUME` /data, and `web:1` with /tmp and /var/cache/web.
    pub fn on(host: &Host) -> Project<'_> {
        let volumes = [
            ("box:1", json!({})),
            ("db:1", json!({"/data": {}})),
            ("web:1", json!({"/tmp": {}, "/var/cache/web": {}})),
        ];
        for (name, volumes) in volumes {
            let image =
                archive::image(name, json!({"Env": ["PATH=/bin"], "Volumes": volumes}), &busybox::layer());
            fs::write(host.path("/srv/image.tar"), image.expect("an image")).expect("a file");
            host.ok(&["image", "load", "/srv/image.tar"]);
        }
        host.sh("mkdir -p /srv/shop");
        Project(host)
    }

    /// Writes the Compose file, from the line after `services:`.
    pub fn write(&self, services: &str) {
        fs::write(self.0.path("/srv/shop/compose.yaml"), format!("{ANCHORS}services:{services}\n"))
            .expect("a file");
    }

    /// Returns the standard output of a script that must succeed.
    #[track_caller]
    pub fn ok(&self, script: &str) -> String {
        self.0.sh(&format!("set -e; cd /srv/shop; {script}"))
    }

    /// Checks the exit code of a script, and parts of what it prints.
    #[track_caller]
    pub fn says(&self, script: &str, code: u8, parts: &[&str]) {
        let output = self.ok(&format!("set +e; (set -e; {script}) 2>&1; echo code $?"));
        let has_parts = parts.iter().all(|part| output.contains(part));
        assert!(
            has_parts && output.ends_with(&format!("code {code}\n")),
            "{script}: expected {parts:?}\n{output}"
        );
    }

    /// Waits until a script prints this text.
    #[track_caller]
    pub fn wait_for(&self, script: &str, text: &str) {
        wait_for(script, Duration::from_secs(60), || {
            let output = self.ok(&format!("({script}) 2>&1 || true"));
            if output.contains(text) { Ok(()) } else { Err(output) }
        });
    }

    /// Returns the sorted nodes with the replicas of these services, separated by spaces.
    pub fn nodes(&self, services: &str) -> String {
        self.ok(&format!("wharf ps {services} -o 'jsonpath={{[*].node}}' | xargs -n 1 | sort | xargs"))
            .trim()
            .to_owned()
    }
}
