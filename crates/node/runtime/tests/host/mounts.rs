//! Mounts on links and inside read-only mounts, and the standard streams after a change of the user.

use std::fs;
use std::path::{Path, PathBuf};

use runtime::Runtime;
use rustix::fs::inotify;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use serde_json::{Value, json};

use crate::fixture::{Host, await_some, read_log};
use crate::userns::with_and_without;
use crate::{Test, kernels};

pub(crate) const TESTS: &[Test] = &[
    ("mounts::a_file_follows_a_link_except_for_localtime", a_file_follows_a_link_except_for_localtime),
    ("mounts::read_only_sources_get_no_mount_points", read_only_sources_get_no_mount_points),
    ("mounts::sources_that_take_mount_points_show_new_files", sources_that_take_mount_points_show_new_files),
    ("mounts::a_path_beneath_a_source_stays_inside_it", a_path_beneath_a_source_stays_inside_it),
    ("mounts::other_users_can_open_stdout", other_users_can_open_stdout),
    (
        "mounts::the_launcher_keeps_no_file_system_of_the_host_alive",
        the_launcher_keeps_no_file_system_of_the_host_alive,
    ),
];

/// Returns a new directory with the files `top` and `sub/inner`, and `link`.
fn source(host: &Host) -> PathBuf {
    let path = host.dir.path().join(format!("source-{}", host.id()));
    fs::create_dir_all(path.join("sub")).unwrap();
    fs::write(path.join("top"), "top\n").unwrap();
    fs::write(path.join("sub/inner"), "inner\n").unwrap();
    std::os::unix::fs::symlink("top", path.join("link")).unwrap();
    path
}

fn bind(spec: &mut Value, target: &str, source: &Path, more: &[&str]) {
    let mut options = [&["rbind", "ro"], more].concat();
    options.extend(spec["linux"].get("uidMappings").map(|_| "ridmap"));
    let mount = json!({ "destination": target, "source": source, "options": options });
    spec["mounts"].as_array_mut().unwrap().push(mount);
}

fn a_file_follows_a_link_except_for_localtime(host: &Host) {
    for (link, expected) in [("/etc/link", ["inner", "inner"]), ("/etc/localtime", ["inner", "top"])] {
        for mut spec in with_and_without(host, &["/bin/cat", link, "/etc/top"]) {
            let etc = source(host);
            std::os::unix::fs::symlink("top", etc.join("localtime")).unwrap();
            bind(&mut spec, "/etc", &etc, &[]);
            bind(&mut spec, link, &etc.join("sub/inner"), &[]);
            assert_eq!(host.run_spec(spec).1, expected, "{link}");
        }
    }
}

fn a_path_beneath_a_source_stays_inside_it(host: &Host) {
    for mut spec in with_and_without(host, &["/bin/cat", "/folder/inner", "/file"]) {
        let (top, other) = (source(host), source(host));
        bind(&mut spec, "/folder", &top, &["x-beneath=sub"]);
        bind(&mut spec, "/file", &top, &["x-beneath=link"]);
        assert_eq!(host.run_spec(spec.clone()).1, ["inner", "top"]);

        fs::remove_dir_all(top.join("sub")).unwrap();
        std::os::unix::fs::symlink(other.join("sub"), top.join("sub")).unwrap();
        let refused = host.runtime.start(&host.request_for(spec)).unwrap_err().to_string();
        assert!(refused.contains("mount sub: leads out of its source"), "{refused}");
    }
}

fn read_only_sources_get_no_mount_points(host: &Host) {
    let script = "cd /data; cat link sub/inner sub/file new/deep/top; touch scratch/x && echo written; \
                  for f in x top sub/x sub/inner new/x; do touch $f 2>/dev/null && echo $f is writable; done";
    for mut spec in with_and_without(host, &["/bin/sh", "-c", script]) {
        let (outer, inner) = (source(host), source(host));
        bind(&mut spec, "/data", &outer, &[]);
        bind(&mut spec, "/data/sub/file", &inner.join("top"), &[]);
        bind(&mut spec, "/data/new/deep", &inner, &[]);
        spec["mounts"]
            .as_array_mut()
            .unwrap()
            .push(json!({ "destination": "/data/scratch", "type": "tmpfs" }));
        assert_eq!(host.run_spec(spec).1, ["top", "inner", "top", "top", "written"]);
        assert_eq!([outer.join("sub"), outer].map(|path| fs::read_dir(path).unwrap().count()), [1, 3]);
    }
}

fn sources_that_take_mount_points_show_new_files(host: &Host) {
    if kernels::without("mount-setattr") {
        return;
    }
    let script =
        "touch /data/x 2>/dev/null || cat /data/file; until cat /data/later 2>/dev/null; do sleep 0.01; done";
    for mut spec in with_and_without(host, &["/bin/sh", "-c", script]) {
        let outer = source(host);
        bind(&mut spec, "/data", &outer, &["x-mount-points"]);
        bind(&mut spec, "/data/file", &outer.join("top"), &[]);
        let request = host.request_for(spec);
        host.start(&request);
        await_some("the first line", || read_log(&request.log.path).pop());
        fs::rename(outer.join("sub/inner"), outer.join("later")).unwrap();
        assert_eq!(host.finish(&request).1, ["top", "inner"]);
    }
}

fn other_users_can_open_stdout(host: &Host) {
    for spec in with_and_without(host, &["/bin/su", "user", "-c", "id -u >/dev/stdout; id -u >/dev/stderr"]) {
        assert_eq!(host.run_spec(spec).1, ["1000", "1000"]);
    }
}

/// The agent's mounts of network namespaces can be in either place, and exist before the launcher of the next agent.
fn the_launcher_keeps_no_file_system_of_the_host_alive(host: &Host) {
    for parent in [host.dir.path(), Path::new("/dev/shm")] {
        let target = tempfile::tempdir_in(parent).unwrap();
        mount("tmpfs", target.path(), "tmpfs", MountFlags::empty(), None).unwrap();
        let events = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
        inotify::add_watch(&events, target.path(), inotify::WatchFlags::DELETE_SELF).unwrap();
        let runtime = Runtime::fork(host.config.clone()).unwrap();
        let request = host.request("true");
        runtime.start(&request).unwrap();
        host.wait(&request.id);
        unmount(target.path(), UnmountFlags::empty()).unwrap();
        // The only event is the end of the file system, after its last mount.
        await_some("the end of the file system", || rustix::io::read(&events, &mut [0; 256]).ok());
    }
}
