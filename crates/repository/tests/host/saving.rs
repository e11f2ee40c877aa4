use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use repository::{Error, Folder, Observer};
use rustix::process::{Signal, getpid, kill_process};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

use crate::site::{Event, Hook, Site, folder, hook, quiet, settle};
use crate::snapshot::assert_equal;

/// Runs one script just before the freeze, and one just after it.
fn writer(site: &Site, before: &'static str, after: &'static str) -> Arc<Hook> {
    let site = site.clone();
    hook(move |event| match event {
        Event::Freeze => drop(site.shell(before)),
        Event::Thaw => drop(site.shell(after)),
        Event::Progress => {}
    })
}

#[test]
fn all_folders_have_the_state_of_the_freeze() {
    let site = Site::new();
    site.shell("mkdir ../log; for name in same edited gone ../log/wal; do echo old >$name; done");
    settle();
    let mut order = site.order();
    let log = Folder {
        path: "/log".into(),
        directory: site.root.join("disk/log"),
        ..site.order().folders.remove(0)
    };
    order.folders.push(log);
    let before = "cp -p edited new; echo new | tee edited ../log/wal; touch -r new edited; rm gone; cp -a .. ../../then";
    let saved = site.open().save(&order, writer(&site, before, "echo end | tee * ../log/*")).unwrap();
    assert_equal(&site.root.join("then/data"), &site.restore(&saved.id, "").unwrap());
    assert_eq!(site.restic("dump latest /log/wal"), "new");
    assert_eq!(site.open().snapshots().unwrap(), [saved]);
}

#[test]
fn swapped_files_with_equal_sizes_and_times_are_told_apart() {
    let site = Site::on_disk("ext4 -I 128", "16M");
    // These inodes store whole seconds.
    site.shell("mkdir a b; until echo 1 >a/f; echo 2 >b/f; [ $(stat -c %Y%Z a/f) = $(stat -c %Y%Z b/f) ]; do :; done");
    settle();
    site.save();
    site.shell("mv a c; mv b a; mv c b");
    site.assert_restores(&site.save());
}

#[test]
fn fresh_uploads_that_fill_most_of_the_disk_are_read_once() {
    let site = Site::on_disk("ext4 -m 0", "64M");
    site.shell(
        "while [ $(df --output=pcent . | tr -dc 0-9) -lt 80 ]; do ((++i)); head -c 4M /dev/urandom >$i; done",
    );
    let [first, second] = [quiet(), quiet()];
    assert_eq!(site.try_save(first.clone()).unwrap().bytes, first.done_bytes.load(Relaxed));
    site.shell("echo new >new");
    site.assert_restores(&site.try_save(second.clone()).unwrap().id);
    assert_eq!(second.done_bytes.load(Relaxed), 4);
    assert!(matches!(site.try_save(writer(&site, "touch *", "")), Err(Error::NoRoom(_))));
}

#[test]
fn reflinks_stage_a_file_that_does_not_fit_twice() {
    let site = Site::on_disk("xfs", "300M");
    site.random_file("db", "30M");
    site.shell("fallocate -l $(($(df --output=avail . | tail -1) - 45000))K ../other");
    let saved = site.try_save(writer(&site, "echo 1 1<>db; cp -a . ../../then", "echo 2 1<>db")).unwrap();
    assert_equal(&site.root.join("then"), &site.restore(&saved.id, "").unwrap());
}

#[test]
fn an_unreadable_file_fails_the_backup() {
    let site = Site::new();
    site.shell("echo 1 | tee fine secret; chmod 0 secret");
    let mut sets = capabilities(None).unwrap();
    sets.effective -= CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH;
    set_capabilities(None, sets).unwrap();
    let staged = site.try_save(quiet());
    settle();
    for result in [staged, site.try_save(quiet())] {
        assert!(matches!(&result, Err(Error::Files(text)) if text.contains("secret")), "{result:?}");
    }
    assert_eq!(site.open().snapshots().unwrap(), []);
}

#[test]
fn a_full_destination_fails_the_backup() {
    let site = Site::new();
    site.shell("mount --mkdir -t tmpfs -o size=1M tmpfs $REPO/../small; cd $REPO; cp -r . ../small; mount --bind ../small .");
    site.random_file("big", "150M");
    let message = site.try_save(quiet()).unwrap_err().to_string();
    assert!(message.ends_with("free space there"), "{message}");
    assert_eq!(site.open().snapshots().unwrap(), []);
}

#[test]
fn a_freeze_that_ends_early_fails_the_backup() {
    struct Expiring;
    impl Observer for Expiring {
        fn progress(&self, _: u64, _: u64) {}
        fn freeze(&self) -> Result<(), String> {
            Ok(())
        }
        fn thaw(&self) -> Result<(), String> {
            Err("expired".into())
        }
    }
    assert_eq!(Site::new().try_save(Arc::new(Expiring)), Err(Error::Freeze("expired".into())));
}

#[test]
fn killed_saves_and_prunes_leave_only_complete_snapshots() {
    let variable = |name| std::env::var(name).unwrap();
    if let Some(root) = std::env::var_os("SITE").map(PathBuf::from) {
        let site = Site { access: folder(&root), root, key: variable("KEY") };
        let left = AtomicU32::new(variable("STEPS").parse().unwrap());
        let killer = hook(move |_| {
            if left.fetch_sub(1, Relaxed) == 0 {
                kill_process(getpid(), Signal::KILL).unwrap()
            }
        });
        let order = site.order();
        site.open().save(&order, killer.clone()).unwrap();
        return site.open().prune(&order.parents, Duration::ZERO, killer).map(drop).unwrap();
    }
    let site = Site::new();
    site.random_file("constant", "9K");
    for steps in 0.. {
        site.random_file("changing", "9K");
        let mut child = Command::new(std::env::current_exe().unwrap());
        child
            .arg("killed_saves")
            .env("SITE", &site.root)
            .env("KEY", &site.key)
            .env("STEPS", steps.to_string());
        let output = child.output().unwrap();
        if output.status.success() {
            assert!(steps > 20);
            break;
        }
        assert_eq!(output.status.signal(), Some(9), "{output:?}");
        site.open().snapshots().unwrap().iter().for_each(|it| drop(site.restore(&it.id, "").unwrap()));
        assert_eq!(site.check(), "");
        site.prune(&[], Duration::ZERO).unwrap();
    }
    site.restic("check --read-data");
}
