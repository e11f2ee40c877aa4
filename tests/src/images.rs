//! Images that other tools create.

use std::path::Path;

use crate::Cluster;

/// Runs a program that must succeed, and returns its output.
pub fn run(program: &str, args: &[&str]) -> String {
    let output = std::process::Command::new(program).args(args).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// Creates an OCI layout with busybox, using umoci.
pub fn busybox_layout(folder: &Path) -> String {
    let layout = folder.join("layout");
    let layout = layout.to_str().expect("UTF-8");
    let rootfs = folder.join("busybox");
    std::fs::create_dir_all(rootfs.join("bin")).expect("a folder");
    std::fs::copy("/bin/busybox", rootfs.join("bin/busybox")).expect("busybox-static is installed");
    for applet in ["sh", "sleep", "echo", "cat", "id", "hostname", "tail", "test"] {
        std::os::unix::fs::symlink("busybox", rootfs.join("bin").join(applet)).expect("a link");
    }
    let image = format!("{layout}:latest");
    run("umoci", &["init", "--layout", layout]);
    run("umoci", &["new", "--image", &image]);
    run("umoci", &["insert", "--image", &image, rootfs.join("bin").to_str().expect("UTF-8"), "/bin"]);
    run("umoci", &["config", "--image", &image, "--config.cmd", "/bin/sh", "--config.env", "FROM_IMAGE=yes"]);
    image
}

/// Loads busybox as `box:1`.
pub fn load_busybox(cluster: &Cluster) {
    let layout = busybox_layout(cluster.folder());
    cluster.ok(&["image", "load", layout.trim_end_matches(":latest"), "--name", "box:1"]);
}

/// Starts a cluster that has busybox as `box:1`.
pub fn start_with_busybox() -> Cluster {
    let cluster = Cluster::start();
    load_busybox(&cluster);
    cluster
}

/// Creates an archive with the programs of `busybox_layout` and a configuration like that of a Dockerfile.
pub fn configured(folder: &Path, name: &str, config: &[&str]) -> String {
    let path = |name: &str| folder.join(name).to_str().expect("UTF-8").to_owned();
    let (root, runroot, archive) = (path("buildah"), path("buildah-run"), path("configured.tar"));
    let buildah = |args: &[&str]| {
        let global = ["--storage-driver", "vfs", "--root", &root, "--runroot", &runroot];
        run("buildah", &[&global[..], args].concat())
    };
    let container = buildah(&["from", "scratch"]).trim().to_owned();
    buildah(&["copy", "-q", &container, &path("busybox/bin"), "/bin"]);
    buildah(&[&["config"][..], config, &[&container]].concat());
    let target = format!("docker-archive:{archive}:{name}");
    buildah(&["commit", "-q", "--format", "docker", &container, &target]);
    archive
}
