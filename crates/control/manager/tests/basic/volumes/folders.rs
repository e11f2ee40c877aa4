//! Restores and adoptions that replace the files of a host folder.

use std::sync::Arc;

use manager::{Event, Request, RequestId, VolumeRequest};
use model::{
    AccessRole, Author, CopyId, CopyKind, NodeId, Requester, RoleBinding, Scope, Slot, VolumeCopy, VolumeKey,
    volume_names::of_host_path,
};

use super::{Test, assert_contains};
use crate::spec::key;

const APP: &str = "apply # app folder=/srv/shop/data";

fn folder() -> VolumeKey {
    VolumeKey::of_slot(&key("app"), Slot::FIRST, &of_host_path("/srv/shop/data"))
}

impl Test {
    /// All replicas run on n1.
    fn with_folder(lines: &str) -> Test {
        let mut test = Test::without_service();
        test.run(&format!("cordon # n2; cordon # n3; {lines}"));
        test
    }

    fn folder_copy(&self) -> VolumeCopy {
        self.view().state.volumes().get(&folder()).unwrap().current
    }

    fn restore_folder(&mut self) -> String {
        let copy = VolumeCopy { id: CopyId::new(CopyKind::HostFolder, self.requests << 32), node: NodeId(1) };
        self.script.cluster.agents.get_mut(&copy.node).unwrap().volumes.directory(folder(), copy.id);
        let answer = self.ask(VolumeRequest::Restore { volume: folder(), copy });
        self.run("tick");
        answer
    }

    /// Returns the copies before and after a restore, whose service is then deleted.
    fn with_restored_folder() -> (Test, [VolumeCopy; 2]) {
        let mut test = Test::with_folder(APP);
        let earlier = test.folder_copy();
        test.run("delete # app");
        test.restore_folder();
        let copies = [earlier, test.folder_copy()];
        assert_ne!(copies[0], copies[1]);
        (test, copies)
    }

    fn adopt_folder(&mut self, role: AccessRole, copy: VolumeCopy) -> String {
        let author =
            Author { name: "job".to_owned(), job: None, is_ci: role == AccessRole::Ci, commit: None };
        let binding = RoleBinding { role, scope: Scope::Namespaces([folder().namespace].into()) };
        let request = Request::Volume(VolumeRequest::Adopt { volume: folder(), copy: Some(copy.id) });
        self.requests += 1;
        let mut event = self.script.cluster.request(1, RequestId(self.requests), request);
        let Event::Request { requester, .. } = &mut event else { unreachable!() };
        *requester = Some(Arc::new(Requester { author, binding }));
        self.script.cluster.deliver(1, vec![event]);
        self.run("tick")
    }
}

#[test]
fn a_restore_is_refused_while_others_have_the_same_files() {
    for (own, other, refusal) in [
        (":ro", "in=staging folder=/srv/shop/data:ro", Some("replace the files of volume staging/")),
        ("", "in=staging folder=/srv/shop:ro", Some("replace the files of volume staging/")),
        ("", "folder=/srv/shop/data/db", Some("above or below /srv/shop/data")),
        ("", "folder=/srv/shop/data:unpinned", Some("other can write to /srv/shop/data")),
        ("", "in=staging folder=/srv:unpinned", Some("other can write to /srv/shop/data")),
        ("", "folder=/srv:unpinned,ro", None),
        ("", "folder=/srv/shop/data", None),
        ("", "in=staging folder=/srv/shop/data2", None),
    ] {
        let mut test = Test::with_folder(&format!("{APP}{own}; apply # other {other}"));
        let before = test.folder_copy();
        let answer = test.restore_folder();
        assert_contains(&answer, refusal.unwrap_or_default());
        assert_eq!(test.folder_copy() == before, refusal.is_some(), "{other}: {answer}");
    }
}

#[test]
fn ci_without_a_grant_adopts_only_the_copy_that_is_in_the_folder() {
    let (mut test, [earlier, restored]) = Test::with_restored_folder();
    assert_contains(&test.adopt_folder(AccessRole::Ci, earlier), "only with a grant to write there");
    test.ask(VolumeRequest::Retire { volume: folder() });
    assert_contains(&test.adopt_folder(AccessRole::Ci, earlier), "may replace only while a service");
    test.adopt_folder(AccessRole::Ci, restored);
    assert_eq!(test.folder_copy(), restored);
    test.run(&format!("{APP}:plain; delete # app"));
    assert_contains(&test.adopt_folder(AccessRole::Ci, earlier), "may replace only while a service");
    test.adopt_folder(AccessRole::Deployer, earlier);
    assert_eq!(test.folder_copy(), earlier);
}

#[test]
fn an_earlier_copy_does_not_return_to_a_folder_that_was_passed_on() {
    for (path, is_refused) in [
        ("/srv/shop/data", true),
        ("/srv/shop", true),
        ("/srv/shop/data/DB", true),
        ("/srv/shop/data2", false),
    ] {
        let (mut test, [earlier, _]) = Test::with_restored_folder();
        test.ask(VolumeRequest::Retire { volume: folder() });
        test.run(&format!("apply # app in=blog folder={path}"));
        let output = test.adopt_folder(AccessRole::Deployer, earlier);
        assert_eq!(output.contains("replace the files of volume blog/"), is_refused, "{path}: {output}");
        assert_eq!(test.view().state.volumes().get(&folder()).is_none(), is_refused, "{path}: {output}");
    }
}

#[test]
fn the_copy_in_a_shared_folder_is_adopted_after_the_restore_of_a_cluster() {
    let mut test = Test::with_folder("apply # other in=staging folder=/srv/shop/data:ro");
    let backup = test.backup();
    test.run(APP);
    let copy = test.folder_copy();
    test.script.cluster.restore(backup);
    test.run("hello n1; hello n2; hello n3");
    test.ask(VolumeRequest::Adopt { volume: folder(), copy: None });
    assert_eq!(test.folder_copy(), copy);
}

#[test]
fn a_drain_that_moves_volumes_leaves_a_folder_and_the_volumes_of_its_service() {
    let mut test = Test::with_folder(&format!("{APP} volume=own; apply # db volume=data"));
    test.run("uncordon # n2; drain # n1 volumes");
    let nodes = test.view().state.volumes().iter().map(|it| (it.key.name.as_str(), it.current.node.0));
    assert_eq!(Vec::from_iter(nodes), [("data", 2), ("host--srv--shop--data", 1), ("own", 1)]);
    assert_eq!(test.nodes("app"), [1]);
}
