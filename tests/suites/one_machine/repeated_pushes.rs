//! A push of an image that the cluster has already, whole or in parts.

use std::{fs, os::unix::fs::PermissionsExt as _};

use tests::{Cluster, Hosts, busybox::busybox_archive, cluster::output_of, project::Project};

/// Answers like Docker, and counts its exports.
const DOCKER: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
case "$2" in
inspect) echo "[{\"Id\": \"$(cat id)\", \"Size\": 1}]" ;;
save) echo >>exports; cat image.tar ;;
esac
"#;

#[test]
fn an_image_is_exported_again_only_if_it_has_changed_or_the_cluster_lacks_it() {
    let cluster = Cluster::start();
    let file = |name: &str| cluster.folder().join(name);
    fs::write(file("docker"), DOCKER).expect("a script");
    fs::set_permissions(file("docker"), fs::Permissions::from_mode(0o755)).expect("its mode");
    fs::write(file("image.tar"), busybox_archive()).expect("an archive");
    let exports_after = |id: &str, image: &str| {
        fs::write(file("id"), id).expect("an id");
        let mut push = cluster.command(&["image", "push", image]);
        push.env("PATH", format!("{}:/usr/bin:/bin", file("").display()))
            .env("XDG_CACHE_HOME", file("cache"));
        let pushed = output_of(&mut push);
        assert_eq!(pushed.code, 0, "{pushed:#?}");
        fs::read(file("exports")).expect("an export").len()
    };
    assert_eq!(exports_after("one", "box:1"), 1);
    assert_eq!(exports_after("one", "box:2"), 1);
    assert!(cluster.ok(&["image", "ls"]).contains("box:2"));
    assert_eq!(exports_after("two", "box:2"), 2);

    let cached =
        fs::read_dir(file("cache/wharf/builds")).expect("a cache").flatten().next().expect("a file").path();
    let text = fs::read_to_string(&cached).expect("a manifest");
    let at = text.find("sha256:").expect("a part") + 7;
    fs::write(cached, format!("{}{}{}", &text[..at], "0".repeat(64), &text[at + 64..]))
        .expect("an unknown part");
    assert_eq!(exports_after("two", "box:2"), 3);
    cluster.end();
}

#[test]
fn an_edit_in_a_large_folder_sends_one_part_and_trusts_no_description_of_ci() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  web: {<<: *idle, volumes: ['./site:/site:ro']}");
    shop.ok("mkdir site; head -c 16M /dev/urandom | split -b 100k - site/; echo 0 >site/page; wharf up -d");
    // The script must change the times of files, or of the folder. Two parts are the configurations for amd64 and arm64.
    let sent_after = |edit: u8, script: &str| {
        let output = shop.ok(&format!("sed -i s/./{edit}/ site/page; {script}; wharf up -d"));
        assert_eq!(shop.ok("wharf exec web -- cat /site/page"), format!("{edit}\n"));
        let (_, rest) = output.split_once("; sent ").expect("a push");
        rest.split(' ').next().and_then(|parts| parts.parse::<u32>().ok()).expect("a number") - 2
    };
    assert_eq!(sent_after(1, "touch -d @1000 site/*"), 1);
    shop.ok("wharf token create job --role ci -n shop");
    assert!(sent_after(2, "touch -d @2000 site/*") > 8);
    assert_eq!(sent_after(3, "touch -d @3000 site"), 1);
    hosts.end();
}
