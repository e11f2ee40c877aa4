//! Features with different methods on newer and older kernels, which must have the same result.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use runtime::{StartError, Trial};
use serde_json::json;

use crate::Test;
use crate::fixture::{Host, await_some, spec};

pub(crate) const TESTS: &[Test] = &[
    ("kernels::two_hundred_layers_are_mounted", two_hundred_layers_are_mounted),
    ("kernels::missing_layers_are_reported", missing_layers_are_reported),
    ("kernels::read_only_bind_mounts_are_recursive", read_only_bind_mounts_are_recursive),
    ("kernels::mounts_in_a_container_do_not_reach_the_host", mounts_in_a_container_do_not_reach_the_host),
    ("kernels::trials_return_the_reason_of_a_failure", trials_return_the_reason_of_a_failure),
    ("kernels::keepers_inherit_no_other_descriptors", keepers_inherit_no_other_descriptors),
];

pub(crate) const WITHOUT: &str = "WHARF_WITHOUT";

/// The features that Linux 6.1 lacks: adding layers one by one (6.7), and as detached mounts (6.15).
pub(crate) const WHAT_6_1_LACKS: &str = "layers-by-name,layers-by-mount";

/// Whether the tests run without this feature.
pub(crate) fn without(feature: &str) -> bool {
    let without = std::env::var(WITHOUT).unwrap_or_default();
    without.split(',').any(|name| name == "all" || name == feature)
}

/// Each layer has a path as long as in an image store, and together they are far longer than a page.
fn two_hundred_layers_are_mounted(host: &Host) {
    const LAYERS: usize = 200;
    let parent = host.dir.path().join("many").join("x".repeat(100)).join("y".repeat(100));
    let layer = |number: usize| -> PathBuf {
        let path = parent.join(format!("{number:064}"));
        fs::create_dir_all(path.join("layers")).unwrap();
        fs::write(path.join("top"), format!("{number}\n")).unwrap();
        fs::write(path.join("layers").join(number.to_string()), "").unwrap();
        path
    };
    let mut lowers: Vec<PathBuf> = (0..LAYERS - 1).map(layer).collect();
    lowers.push(host.rootfs());
    let mut request = host.request("cat /top; ls /layers | wc -l");
    request.rootfs = host.overlay(&request.id, lowers);
    host.start(&request);
    assert_eq!(host.finish(&request).1, ["0", "199"]);
}

fn missing_layers_are_reported(host: &Host) {
    let mut request = host.request("true");
    request.rootfs = host.overlay(&request.id, vec![host.dir.path().join("nowhere"), host.rootfs()]);
    let Err(StartError::Failed(failure)) = host.runtime.start(&request) else {
        panic!("it started");
    };
    assert!(failure.to_string().contains("No such file or directory"), "{failure}");
    assert!(host.runtime.find(&request.id).unwrap().is_none(), "what failed leaves nothing");
}

/// A directory that contains a mounted filesystem, which is unmounted with this value.
struct Nested(PathBuf);

impl Nested {
    fn new(host: &Host, name: &str) -> Nested {
        let dir = host.dir.path().join(name);
        fs::create_dir_all(dir.join("a b/inner")).unwrap();
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "nested"]).arg(dir.join("a b")).status().unwrap();
        assert!(mounted.success());
        Nested(dir)
    }
}

impl Drop for Nested {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg(self.0.join("a b")).status();
        assert!(std::thread::panicking() || unmounted.unwrap().success());
    }
}

fn read_only_bind_mounts_are_recursive(host: &Host) {
    let volume = Nested::new(host, "nested-read-only");
    let script = "touch /data/x 2>&1 | grep -c Read-only; touch '/data/a b/x' 2>&1 | grep -c Read-only; \
                  grep -c '/data.* ro,nosuid,nodev' /proc/self/mounts";
    let mut spec = spec(&["/bin/sh", "-c", script]);
    let mount =
        json!({ "destination": "/data", "source": volume.0, "options": ["rbind", "ro", "nosuid", "nodev"] });
    spec["mounts"].as_array_mut().unwrap().push(mount);
    assert_eq!(host.run_spec(spec).1, ["1", "1", "2"]);
    fs::write(volume.0.join("a b/x"), "").expect("on the host it stays writable");
}

fn mounts_in_a_container_do_not_reach_the_host(host: &Host) {
    let volume = Nested::new(host, "nested-shared");
    let place = volume.0.join("a b");
    assert!(Command::new("mount").arg("--make-shared").arg(&place).status().unwrap().success());
    fs::create_dir(place.join("target")).unwrap();
    let mut spec = spec(&["/bin/sh", "-c", "grep -c '/data/target tmpfs' /proc/self/mounts; sleep 1000"]);
    spec["mounts"].as_array_mut().unwrap().extend([
        json!({ "destination": "/data", "source": place, "options": ["rbind"] }),
        json!({ "destination": "/data/target", "type": "tmpfs", "source": "tmpfs" }),
    ]);
    let request = host.request_for(spec);
    host.start(&request);
    let log = || crate::fixture::read_log(&request.log.path).into_iter().next();
    assert_eq!(await_some("the script", log), "1");
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    let inside = place.join("target").display().to_string().replace(' ', "\\040");
    assert!(!mounts.contains(&inside), "{mounts}");
}

fn trials_return_the_reason_of_a_failure(host: &Host) {
    let source = host.dir.path().join("logs");
    let bind = host.runtime.attempt(&Trial::Bind { source: source.clone(), recursive: true });
    assert_eq!(bind.is_err(), without("mount-setattr"), "{bind:?}");
    // The kernel does not support id-mapped mounts of procfs.
    let proc = host.runtime.attempt(&Trial::Bind { source: "/proc".into(), recursive: false });
    let Err(StartError::Failed(failure)) = proc else { panic!("{proc:?}") };
    assert!(failure.subject.contains("/proc"), "{failure}");
    assert!(failure.proves_lack_of_support(), "{failure:?}");
    let nowhere = host.runtime.attempt(&Trial::Layers { dir: "/nowhere".into() });
    assert!(matches!(nowhere, Err(StartError::Failed(_))), "{nowhere:?}");
    let left = fs::read_dir(&source).unwrap().count();
    host.runtime.attempt(&Trial::Layers { dir: source.clone() }).ok();
    assert_eq!(fs::read_dir(&source).unwrap().count(), left, "a trial leaves nothing");
}

/// Descriptors that the launcher inherited are not passed on.
fn keepers_inherit_no_other_descriptors(host: &Host) {
    let request = host.request("sleep 1000");
    let started = host.start(&request);
    let descriptors = |pid: i32| -> Vec<PathBuf> {
        let entries = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
        entries.filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
    };
    let keeper = await_some("the keeper to be executed", || {
        let exe = fs::read_link(format!("/proc/{}/exe", started.keeper_pid)).unwrap();
        exe.to_string_lossy().contains("wharf-keeper").then(|| descriptors(started.keeper_pid))
    });
    // Standard streams, log, its directory, run directory, first process, two output pipes, report of init, memory.
    assert!(keeper.len() <= 11, "{keeper:?}");
    let inherited = rustix::io::fcntl_getfd(&host.inherited).unwrap();
    assert!(!inherited.contains(rustix::io::FdFlags::CLOEXEC), "the test is about one that is not closed");
    assert!(!keeper.contains(&host.dir.path().to_owned()), "{keeper:?}");
    let application = descriptors(started.pid);
    assert!(application.len() <= 5, "{application:?}");
}
