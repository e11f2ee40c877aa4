//! Nodes create the demo image at its first use.

use std::{fs, time::Duration};

use tests::{
    Cluster,
    demo::{ONE, PORT, TWO, hello},
    http, wait_for,
};

fn stores_image(cluster: &Cluster) -> bool {
    fs::read_to_string(cluster.data().join("agent/images/index.json")).is_ok_and(|index| index.contains(ONE))
}

#[test]
fn a_start_creates_no_image_and_a_list_has_that_of_the_present_build() {
    let mut cluster = Cluster::start();
    let digests = |cluster: &Cluster| {
        assert!(!stores_image(cluster));
        let digests = cluster.ok(&["image", "ls", "-o", "jsonpath={[*].digest}"]);
        assert!(stores_image(cluster));
        digests
    };
    let first = digests(&cluster);
    cluster.stop();
    cluster = cluster.with_whole_demo_image();
    cluster.resume();
    assert_ne!(digests(&cluster), first);

    cluster.ok(&["image", "rm", ONE]);
    cluster.ok(&["image", "rm", TWO]);
    assert!(!stores_image(&cluster), "the removal of one tag has brought back the other");
    cluster.end();
}

#[test]
fn a_service_returns_without_a_deploy_after_all_nodes_have_lost_the_image() {
    let mut cluster = Cluster::start();
    assert_eq!(cluster.apply("web", &hello(1, ONE, "", "")).code, 0);
    cluster.stop();
    fs::remove_dir_all(cluster.data().join("agent/images")).expect("the image store");
    cluster.resume();
    wait_for("an answer", Duration::from_secs(90), || http::get_at([127, 0, 0, 1].into(), PORT, "/"));
    cluster.end();
}
