use repository::Error;

use crate::site::{PATH, Site, quiet};
use crate::snapshot::assert_equal;

#[test]
fn a_restore_keeps_intact_chunks_and_replaces_everything_else() {
    let site = Site::new();
    site.random_file("big", "2M");
    site.save();
    let first_pack = site.shell("ls -S $REPO/data/*/* | head -1");
    site.shell("truncate -s 3100K big; head -c 2M /dev/urandom >>big; echo 1 >small");
    let id = site.save();
    site.shell(&format!("rm {first_pack}; mkdir ../partial; head -c 2M big >../partial/big"));
    site.shell("cd ../partial; head -c 2M /dev/urandom >>big; echo 2 | tee small other");
    assert!(matches!(site.restore(&id, ""), Err(Error::Data(_))));
    let partial = site.root.join("disk/partial");
    site.open().restore(&id, PATH, "", &partial, quiet()).unwrap();
    assert_equal(&site.data(), &partial);
}

#[test]
fn a_damaged_snapshot_file_is_damage_and_a_missing_one_is_not() {
    let site = Site::new();
    let id = site.save();
    site.shell("echo damage | tee -a $REPO/snapshots/*");
    assert!(matches!(site.restore(&id, ""), Err(Error::Data(_))));
    site.shell("rm $REPO/snapshots/*");
    assert!(matches!(site.restore(&id, ""), Err(Error::NoSnapshot(_))));
}
