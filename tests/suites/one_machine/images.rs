//! Images from other tools.

use tests::{
    Cluster,
    images::{busybox_layout, run},
};

fn runs(cluster: &Cluster, image: &str) {
    let manifest = format!(
        "\
apiVersion: wharf/v1
kind: Service
metadata: {{name: box}}
spec:
  image: {image}
  command: [/bin/sh, -c, 'echo hello from $FROM_IMAGE $HOSTNAME; exec sleep 1000']
"
    );
    let applied = cluster.apply("box", &manifest);
    assert_eq!(applied.code, 0, "{applied:#?}");
    let logs = cluster.ok(&["logs", "box"]);
    assert!(logs.contains("hello from yes box-1"), "{logs}");
    assert_eq!(cluster.ok(&["exec", "box", "--", "/bin/id", "-u"]).trim(), "0");
    assert_eq!(cluster.wharf(&["delete", "box"]).code, 0);
}

#[test]
fn images_from_umoci_and_skopeo_can_be_loaded_and_run() {
    let cluster = Cluster::start();
    let folder = tempfile::tempdir().expect("a folder");
    let layout = busybox_layout(folder.path());
    let folder_of_layout = layout.trim_end_matches(":latest");
    cluster.ok(&["image", "load", folder_of_layout, "--name", "box/layout:1"]);
    runs(&cluster, "box/layout:1");
    for format in ["oci-archive", "docker-archive"] {
        let file = folder.path().join(format);
        let file = file.to_str().expect("UTF-8");
        run("skopeo", &["copy", "-q", &format!("oci:{layout}"), &format!("{format}:{file}:box/{format}:1")]);
        cluster.ok(&["image", "load", file, "--name", &format!("box/{format}:1")]);
        runs(&cluster, &format!("box/{format}:1"));
    }
    let listed = cluster.ok(&["image", "ls"]);
    assert!(listed.contains("box/oci-archive:1"), "{listed}");
    cluster.ok(&["image", "rm", "box/oci-archive:1"]);
    assert!(!cluster.ok(&["image", "ls"]).contains("box/oci-archive:1"));
    cluster.end();
}
