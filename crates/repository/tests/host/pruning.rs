use std::time::Duration;

use repository::Error;

use crate::site::{DAY, Event, Site, hook};

#[test]
fn a_snapshot_that_pruning_has_missed_stays_restorable() {
    let site = Site::new();
    site.random_file("file", "1M");
    let id = site.save();
    site.shell("mv $REPO/snapshots ..");
    (0..2).for_each(|_| site.prune(&[], DAY).unwrap());
    site.shell("mv ../snapshots $REPO");
    site.assert_restores(&id);
    site.prune(&[], Duration::ZERO).unwrap();
    site.restic("check --read-data");
}

#[test]
fn a_save_fails_if_its_data_is_pruned_meanwhile() {
    let site = Site::new();
    site.random_file("file", "1M");
    let (old, other) = (site.save(), site.clone());
    let pruner = hook(move |event| {
        if event == Event::Thaw {
            other.prune(&[&old], DAY).unwrap()
        }
    });
    assert_eq!(site.try_save(pruner), Err(Error::Incomplete));
    site.assert_restores(&site.save());
}

#[test]
fn concurrent_saves_and_prunes_lose_nothing() {
    let site = Site::new();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            let node = Site { access: site.access.clone(), key: site.key.clone(), ..Site::new() };
            scope.spawn(move || {
                for round in 0..10 {
                    node.random_file(&(round % 3).to_string(), "20K");
                    // Operations may fail when they collide.
                    let _ = node.try_save(hook(|_| {}));
                    let _ = node.prune(&[], DAY);
                }
            });
        }
    });
    site.save();
    (0..2).for_each(|_| site.prune(&[], Duration::ZERO).unwrap());
    site.restic("check --read-data");
}

#[test]
fn a_file_with_the_content_of_a_tree_survives_pruning() {
    let site = Site::new();
    site.shell("mkdir empty");
    let old = site.save();
    site.shell(r#"echo '{"nodes":[]}' >graph.json"#);
    let id = site.save();
    (0..3).for_each(|_| site.prune(&[&old], Duration::ZERO).unwrap());
    site.assert_restores(&id);
    site.restic("check --read-data");
}
