//! Services with `recoverAfter`, which return to their last backup without a person.

use manager::VolumeRequest;
use model::{BackupSubject, NodeId};
use store::BackupChange;

use super::{Test, assert_contains, data};

fn backed_up(fields: &str) -> Test {
    let mut test = Test::new(fields);
    test.set_up_backups();
    assert_eq!(test.complete_tasks().len(), 1);
    test
}

fn is_ordered(test: &Test) -> bool {
    test.view().state.backups().restores().next().is_some()
}

#[test]
fn restores_after_the_stated_time_and_keeps_the_newer_data_until_a_user_removes_it() {
    let mut test = backed_up("partition=stop recover=100s");
    let newer = test.volume().current;
    test.lose(1, 90);
    assert!(!is_ordered(&test));
    test.run("advance 15s");
    test.complete_tasks();
    assert_ne!(test.volume().current.node, NodeId(1));
    assert!(test.writers().contains(&test.volume().current));
    assert!(test.view().state.events().any(|event| format!("{event:?}").contains("with the backup of")));
    assert_contains(&test.problems(), "The later writes are only on node n1, which has not returned");

    test.run("hello n1");
    assert_eq!(test.writers(), [test.volume().current]);
    assert_contains(&test.problems(), "which is back: `wharf volume describe data.1` shows how to");
    test.pass_hours(100);
    test.run("hello n1; hello n2; hello n3");
    assert!(test.directories().contains(&newer));
    test.ask(VolumeRequest::RemoveCopy { volume: data(), copy: newer.id });
    assert!(!test.problems().contains("volume-data") && !test.directories().contains(&newer));
}

#[test]
fn all_volumes_of_the_replica_return_with_the_newer_data() {
    let mut test = Test::without_service();
    test.run("apply # db volume=data volume=logs partition=stop recover=10s");
    test.set_up_backups();
    test.complete_tasks();
    let newer = test.writers();
    test.lose(newer[0].node.0, 60);
    test.complete_tasks();
    test.run(&format!("hello n{}", newer[0].node.0));
    assert!(test.writers().len() == 2 && test.writers() != newer);
    test.adopt(Some(newer[0].id));
    assert_eq!(test.writers(), newer);
    assert!(!test.problems().contains("volume-data"));
}

#[test]
fn waits_for_a_node_that_is_drained_for_maintenance() {
    let mut test = backed_up("partition=stop recover=10s");
    test.run("drain # n1");
    test.lose(1, 100);
    assert!(!is_ordered(&test));
    test.run("uncordon # n1; advance 15s");
    assert!(is_ordered(&test));
}

#[test]
fn waits_for_the_end_of_the_lease() {
    let mut test = backed_up("partition=stop recover=0s");
    test.run("bye n1");
    while test.view().state.node(NodeId(1)).unwrap().down_since.is_none() {
        test.script.line("tick", "tick");
    }
    test.run("tick 2");
    assert!(!is_ordered(&test));
    test.run("advance 30s");
    assert!(is_ordered(&test));
}

#[test]
fn waits_by_default_and_without_a_backup() {
    let mut test = backed_up("partition=stop");
    test.lose(1, 1_000);
    assert!(!is_ordered(&test));

    let mut test = Test::new("partition=stop recover=10s");
    test.lose(1, 60);
    assert_contains(&test.problems(), "node n1 is lost, and the volume keeps waiting: data.1 has no backup");
}

#[test]
fn waits_for_a_replica_that_is_older_than_the_setting_and_has_no_lease() {
    let mut test = backed_up("");
    test.lose(1, 0);
    test.run("apply # db volume=data partition=stop recover=10s; advance 60s");
    assert!(!is_ordered(&test));
    assert_contains(&test.problems(), "a replica of db may still write to it");
}

#[test]
fn a_returning_node_or_a_user_ends_the_recovery() {
    for returns in [true, false] {
        let mut test = backed_up("partition=stop recover=10s");
        let own = test.volume().current;
        test.lose(1, 60);
        let [task] = &test.tasks()[..] else { panic!("no restore") };
        match returns {
            true => test.run("hello n1"),
            false => test.change_backups(BackupChange::CancelRestores {
                subjects: vec![BackupSubject::Volume(data())],
            }),
        };
        test.complete(task);
        test.run("advance 10s");
        assert!(!is_ordered(&test) && test.volume().current == own);
    }
}

#[test]
fn a_recovery_by_hand_that_the_automatic_one_has_overtaken_does_not_replace_the_data_again() {
    for (seconds, continues_the_restore) in [(0, false), (60, true)] {
        let mut test = Test::new("partition=stop recover=30s");
        test.set_up_backups();
        let backups = test.complete_tasks();
        test.lose(1, seconds);
        assert_eq!(is_ordered(&test), continues_the_restore);
        let planned = test.host_recovery(1, &backups);
        test.run("advance 60s");
        test.complete_tasks();
        let restored = test.volume().current;
        assert_ne!(restored.node, NodeId(1));

        assert_contains(&test.change_backups(planned), "another restore of data.1 has just ended");
        assert!(!is_ordered(&test) && test.writers().contains(&restored));
    }
}
