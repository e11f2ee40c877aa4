use std::time::Duration;

use restic::Error;

use crate::site::{DAY, Site, settle};

const DATA_PACK: &str = "ls -S $REPO/data/*/* | head -1";
const OVERWRITE: &str = "echo damage | dd conv=notrunc bs=1 seek=$(($(stat -c %s $f) / 2)) of=$f";

/// Damages the object that a command prints, and returns its name.
fn damage(site: &Site, find: &str, how: &str) -> String {
    site.shell(&format!("f=$({find}); {how}; basename $f"))
}

#[test]
fn the_backup_after_a_check_repairs_damage() {
    let site = Site::new();
    site.shell("mkdir -p a/b");
    site.random_file("a/b/file", "2M");
    settle();
    let first = site.save();
    site.shell("cp -a $REPO ../intact");
    for (find, how) in [
        (DATA_PACK, OVERWRITE),
        (DATA_PACK, "rm $f"),
        (DATA_PACK, "truncate -s 2 $f"),
        ("ls -S $REPO/data/*/* | sed -n 2p", OVERWRITE),
        ("ls -S $REPO/index/* | head -1", OVERWRITE),
    ] {
        site.shell("rm -r $REPO; cp -a ../intact $REPO");
        let name = damage(&site, find, how);
        assert!(site.check().contains(&name), "{find}: {how}");
        site.assert_restores(&site.save());
        site.prune(&[], Duration::ZERO).unwrap();
        assert_eq!(site.check(), "");
        site.assert_restores(&first);
        site.restic("check --read-data");
    }
}

#[test]
fn lost_data_blocks_pruning_until_its_snapshot_is_forgotten() {
    let site = Site::new();
    site.random_file("lost", "2000K");
    site.shell("echo intact >a");
    let id = site.save();
    damage(&site, DATA_PACK, OVERWRITE);
    assert!(matches!(site.restore(&id, ""), Err(Error::Data(text)) if text.contains("lost")));
    assert!(site.check().contains(&id));
    site.restore(&id, "a").unwrap();
    assert_eq!(site.prune(&[], DAY), Err(Error::Damaged(vec![id.clone()])));
    site.prune(&[&id], DAY).unwrap();
    assert_eq!(site.check(), "");
}

#[test]
fn a_damaged_snapshot_file_or_cache_hides_no_other_snapshot() {
    let site = Site::new();
    let [damaged, intact] = [site.save(), site.save()];
    damage(&site, &format!("echo $REPO/snapshots/{damaged}"), OVERWRITE);
    site.shell("echo damage | tee ../../cache/*/*");
    assert_eq!(site.open().snapshots().unwrap().len(), 1);
    site.assert_restores(&intact);
    site.shell("rm -r ../../cache; touch ../../cache");
    assert!(site.check().contains(&damaged));
    site.prune(&[], DAY).unwrap();
}

#[test]
fn a_check_reports_damage_that_it_cannot_repair() {
    for how in [OVERWRITE, "rm $f"] {
        let site = Site::new();
        site.random_file("file", "1M");
        site.save();
        let name = damage(&site, DATA_PACK, how);
        site.shell("mount --bind -o ro $REPO $REPO");
        let findings = site.check();
        assert!(findings.contains(&format!("{name} is ")) && findings.contains("Read-only"), "{findings}");
    }
}
