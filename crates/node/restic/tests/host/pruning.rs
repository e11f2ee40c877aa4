use std::time::Duration;

use restic::{Deletion, Error, Room};

use crate::site::{DAY, Event, Site, hook, quiet};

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
    site.shell("touch .");
    let pruner = hook(move |event| {
        if event == Event::Thaw {
            other.prune(&[&old], DAY).unwrap()
        }
    });
    assert_eq!(site.try_save(pruner), Err(Error::Incomplete));
    site.assert_restores(&site.save());
}

#[test]
fn a_save_succeeds_beside_prunings_that_expect_it() {
    let site = Site::new();
    site.random_file("file", "1M");
    let other = site.clone();
    // At the freeze, the index has the packs of the file, and no snapshot needs them yet.
    let pruner = hook(move |event| {
        if event != Event::Progress {
            assert_eq!(other.open().prune(&[], DAY, Room::Enough, quiet()), Ok(Deletion::Allowed));
        }
    });
    site.assert_restores(&site.try_save(pruner).unwrap().id);
    site.restic("check --read-data");
}

#[test]
fn repeated_saves_leave_few_objects_after_pruning() {
    let site = Site::new();
    let save = |_| {
        site.random_file("file", "9K");
        site.save()
    };
    let ids = Vec::from_iter((0..20).map(save));
    let earlier = Vec::from_iter(ids[..19].iter().map(String::as_str));
    (0..2).for_each(|_| site.prune(&earlier, Duration::ZERO).unwrap());
    let counts =
        site.shell("cd $REPO; for kind in snapshots index data; do find $kind -type f | wc -l; done | xargs");
    assert_eq!(counts, "1 1 2");
    site.assert_restores(&ids[19]);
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

fn with_small_folder() -> Site {
    let site = Site::new();
    site.shell("cp -a $REPO ../new; mount -t tmpfs -o size=50M tmpfs $REPO; cp -a ../new/* $REPO");
    site
}

fn fill(site: &Site, room: &str) {
    site.shell(&format!("cat /dev/zero >$REPO/other || truncate -s -{room} $REPO/other"));
}

#[test]
fn a_full_folder_takes_backups_right_after_pruning() {
    for room in ["0", "1M"] {
        let site = with_small_folder();
        site.random_file("kept", "1M");
        site.random_file("file", "22M");
        let old = site.save();
        site.shell("rm file");
        let kept = site.save();
        fill(&site, room);
        site.random_file("file", "20M");
        assert!(matches!(site.try_save(quiet()), Err(Error::Storage { is_refusal: true, .. })));
        let packs = site.shell("ls $REPO/data/*");
        let shared = site.open().prune(&[], DAY, Room::Doubtful, quiet());
        assert!(matches!(shared, Err(Error::Storage { is_refusal: true, .. })), "{shared:?}");
        assert_eq!(site.shell("ls $REPO/data/*"), packs);
        assert!(site.prune(&[], DAY).unwrap_err().to_string().contains("free space"));
        site.prune(&[&old], DAY).unwrap();
        site.assert_restores(&site.save());
        site.restore(&kept, "").unwrap();
        site.restic("check --read-data");
    }
}

#[test]
fn a_full_folder_keeps_the_packs_of_unindexed_and_unreadable_snapshots() {
    let site = with_small_folder();
    site.random_file("file", "1M");
    let id = site.save();
    site.shell(
        "cp -a $REPO/snapshots ..; rm -rf $REPO/index/* ../../cache; echo damage | tee $REPO/snapshots/*",
    );
    fill(&site, "0");
    assert_eq!(site.prune(&[], DAY), Err(Error::Damaged(vec![id.clone()])));
    site.shell("cp -a ../snapshots $REPO");
    assert!(matches!(site.prune(&[], DAY), Err(Error::Storage { .. })));
    site.assert_restores(&id);
}

#[test]
fn a_folder_that_is_mounted_read_only_is_not_pruned() {
    let site = with_small_folder();
    let id = site.save();
    site.shell("mount -o remount,ro $REPO");
    assert!(matches!(site.open().prune(&[id], DAY, Room::Lacking, quiet()), Ok(Deletion::Refused(_))));
}
