//! A scheduled off-site backup in each minute, with a fault while it runs, and pruning.

use std::{collections::BTreeMap, net::SocketAddr, thread, time::Duration};

use storage::{Fault, Proxy, Server};
use tests::{
    cluster::{kill_9, output_of},
    wait_closely_for, wait_for,
};

use super::{Load, PORT, Run, SOON, manifest, setting};

impl Run {
    fn schedule(&self, policy: &str) {
        let applied =
            self.hosts.cluster.apply("db", &format!("{}  backup: {policy}\n", manifest("db", PORT)));
        assert_eq!(applied.code, 0, "{applied:#?}");
    }

    fn state(&self) -> String {
        self.hosts
            .cluster
            .wharf(&["backup", "status", "-n", "default", "-o", "jsonpath={[0].state}"])
            .stdout
            .trim()
            .to_owned()
    }

    /// Returns the ids of the backups, oldest first.
    fn listed(&self) -> Vec<String> {
        wait_for("the list of backups", SOON, || {
            let listed = self.hosts.cluster.wharf(&["backup", "ls", "db-data", "-o", "jsonpath={[*].id}"]);
            if listed.code == 0 {
                Ok(listed.stdout.split_whitespace().map(str::to_owned).collect())
            } else {
                Err(listed)
            }
        })
    }

    /// Causes a fault, and returns its name.
    fn disturb(&self, round: u64, proxy: &Proxy) -> &'static str {
        let (hosts, place) = (&self.hosts, self.place());
        let until_failure = || {
            wait_for("a failed backup", SOON, || {
                Some(self.state()).filter(|it| !it.contains("failed")).map_or(Ok(()), Err)
            });
            println!("  {}", self.state());
        };
        let faults: [(&str, &dyn Fn()); 8] = [
            ("killed agent", &|| kill_9(hosts.agent(place))),
            ("killed leader", &|| kill_9(hosts.server(hosts.leader()))),
            ("move", &|| {
                drop(hosts.cluster.ok(&[
                    "volume",
                    "move",
                    "db-data",
                    &format!("host-{}", place % 3 + 1),
                    "--wait",
                ]))
            }),
            ("slow storage", &|| proxy.inject(&[Fault::Slow { bytes_per_second: 1 << 20 }])),
            ("429 and 503", &|| {
                proxy.inject(&[
                    Fault::Status(429),
                    Fault::None,
                    Fault::Status(503),
                    Fault::None,
                    Fault::CutOff,
                ])
            }),
            ("killed database", &|| hosts.cluster.pids("db").into_iter().for_each(kill_9)),
            ("full disk", &|| {
                self.disks.fill(place);
                println!("  {}", hosts.cluster.wharf(&["backup", "now", "db-data"]).stderr);
                self.disks.free();
            }),
            ("storage cut off", &|| {
                proxy.inject(&[Fault::CutOff]);
                until_failure();
                proxy.inject(&[]);
            }),
        ];
        let (name, cause) = faults[round as usize % faults.len()];
        cause();
        name
    }
}

mod needs_backups {
    use super::*;

    #[test]
    #[ignore = "takes 40 minutes: tests/run long"]
    fn every_scheduled_backup_in_garage_restores_after_faults() {
        let (mut run, rounds) = (Run::start(), setting("WHARF_ROUNDS").unwrap_or(30));
        let bucket = Server::garage(SocketAddr::from(([127, 0, 0, 1], 0)));
        let proxy = Proxy::start(SocketAddr::from(([10, 77, 0, 1], 9000)), bucket.address);
        let keep = rounds * 2 / 3;
        run.schedule(&format!("{{schedule: '* * * * *', keep: {{last: {keep}}}}}"));
        run.hosts.host(1).sh(&format!(
            "{} wharf backup setup {} --key $TMPDIR/key",
            storage::credentials(),
            proxy.url()
        ));

        let (load, mut minimum) = (Load::start(run.database.clone()), BTreeMap::new());
        for round in 0..rounds {
            run.wait_for_writes(&load);
            // No backup is running at this moment, so the next one has all these writes.
            let (before, known) = wait_for("the end of the last backup", SOON, || {
                let (before, state) = (load.acknowledged(), run.state());
                if state == "ok" { Ok((before, run.listed())) } else { Err(state) }
            });
            let requests = proxy.requests();
            wait_closely_for("the next backup", SOON, || {
                (proxy.requests() > requests).then_some(()).ok_or(())
            });
            thread::sleep(Duration::from_millis(run.below(2_000)));
            println!("round {round}: {}", run.disturb(round, &proxy));
            run.hosts.wait_until_all_answer();
            let new = wait_for("a new backup", SOON, || {
                run.listed().pop().filter(|id| !known.contains(id)).ok_or_else(|| run.state())
            });
            minimum.insert(new, before);
            proxy.inject(&[]);
            if round % 3 == 2 {
                run.hosts.cluster.ok(&["backup", "prune"]);
            }
        }
        run.database.verify("the database", &load.end());
        run.schedule("{enabled: false}");
        run.hosts.cluster.ok(&["backup", "prune"]);
        let key = std::fs::read_to_string(std::env::temp_dir().join("key")).expect("the key");
        let checked = output_of(storage::restic(&bucket.url(), key.trim()).args(["check", "--read-data"]));
        assert_eq!(checked.code, 0, "{checked:#?}");
        let listed = run.listed();
        assert!((keep..=keep + 2).contains(&(listed.len() as u64)), "with the first of each day: {listed:?}");
        for id in &listed {
            run.hosts.cluster.ok(&["backup", "restore", "db-data", "--at", id, "--as", "restored-data"]);
            run.verify_restored(id, &minimum.remove(id).unwrap_or_default());
        }
        println!("all {} listed backups restore", listed.len());
        wait_for("the deletion of temporary copies", SOON, || {
            run.disks.temporary_copies().pop().map_or(Ok(()), Err)
        });
        run.end();
    }
}
