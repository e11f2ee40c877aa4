//! Deploys of a changed file with real builders, which export only its layer.

use std::process::Command;

use tests::{Cluster, application::compose::succeed, program};

/// Records the calls of the builder in `calls`, and hides the other builders.
const PREPARE: &str = r#"
mkdir -p /srv/bin /srv/site; cd /srv/site; cp /bin/busybox .; head -c 11M /dev/urandom >large
for it in docker podman buildah; do printf '#!/bin/sh\nexit 1\n' >../bin/$it; done
printf '#!/bin/sh\necho "$*" >>/srv/calls; exec %s "$@"\n' $(command -v $BUILDER) >../bin/$BUILDER; chmod +x ../bin/*
printf '[storage]\ndriver="vfs"\ngraphroot="/srv/store"\nrunroot="/run/store"\n' >../storage.conf
printf 'FROM scratch\nCOPY busybox large /\nCOPY page /\nSTOPSIGNAL SIGKILL\nCMD ["/busybox", "sleep", "inf"]\n' >Dockerfile
echo 'services: {web: {build: ., x-wharf: {update: {watch: 0s}}}}' >compose.yaml"#;

/// The base has the same result as an earlier build, and the argument is no change of the sources.
const ON_A_BASE: &str = r#"
mkdir /srv/based; cd /srv/based; cp /bin/busybox .; echo from the base >page
printf 'FROM scratch\nCOPY busybox page /\n' >Dockerfile; printf 'FROM base\nARG A\n' >App
echo 'services: {twin: {build: .}, base: {build: ., profiles: [x]}, app: {command: [/busybox, cat, /page],
  build: {context: ., dockerfile: App, tags: [further], additional_contexts: {base: "service:base"}}}}' >compose.yaml
wharf compose build --build-arg A=1; wharf compose run --rm app; podman images"#;

fn check(builder: &str, engine: &str) {
    let cluster = Cluster::start();
    let sh = |script: &str| {
        let mut shell = Command::new("bash");
        shell.args([
            "-ec",
            &format!(
                "exec 2>&1; wharf() {{ PATH=/srv/bin:$PATH {} \"$@\"; }}; {script}",
                program().display()
            ),
        ]);
        shell.envs([
            ("BUILDER", builder),
            ("HOME", "/srv"),
            ("CONTAINERS_STORAGE_CONF", "/srv/storage.conf"),
        ]);
        succeed(shell.env("DOCKER_HOST", "unix:///run/docker.sock").env("WHARF_SOCKET", cluster.socket()))
    };
    sh(&format!("{PREPARE}\n{engine}"));
    // Returns the whole exports of a deploy, and the content and the revision that then run.
    let deploy = |change: &str| {
        sh(&format!(
            "cd /srv/site; : >../calls; {change}; wharf up -d >../log 2>&1 || {{ cat ../log; exit 1; }}
            until [ $(wharf ps -n site --no-headers | wc -l) = 1 ]; do ((++n < 600)); sleep 0.2; done
            echo $(grep -cE '^save|docker-archive' ../calls) $(wharf exec site/web -- /busybox cat /page) \
                $(wharf ps -n site -o 'jsonpath={{[*].revision}}')"
        ))
    };
    assert_eq!(deploy("echo one >page").trim(), "1 one 1");
    assert_eq!(deploy("echo two >page").trim(), "0 two 2");
    assert_eq!(deploy("echo three >page").trim(), "0 three 3");
    // A whole export, as on another laptop, gives the same image.
    assert_eq!(deploy("rm -r /srv/.cache/wharf").trim(), "1 three 3");
    assert_eq!(deploy("echo more >>large").trim(), "0 three 4");
    assert_eq!(deploy("echo after a large change >page").trim(), "1 after a large change 5");
    if builder == "docker" {
        // The first edit of a large image does not wait until Docker has compressed it.
        assert_eq!(
            deploy("rm -r /srv/.cache/wharf; head -c 60M /dev/zero >>large").trim(),
            "1 after a large change 6"
        );
        assert_eq!(deploy("echo first >page").trim(), "1 first 7");
        assert!(sh("cat /srv/log").contains("Docker compresses"));
        assert_eq!(deploy("echo second >page").trim(), "0 second 8");
    }
    if builder == "podman" {
        let output = sh(ON_A_BASE);
        assert!(output.contains("from the base") && output.contains("localhost/further"), "{output}");
        assert!(!output.contains("differ from those"), "{output}");
    }
    let images = sh("$BUILDER images");
    assert!(!images.contains("127.0.0.1") && !images.contains("wharf-build"), "{images}");
    // Docker leaves its folder mounted.
    sh("[ ! -e /run/docker.pid ] || { kill $(cat /run/docker.pid); umount --lazy /srv/docker; }");
    cluster.end();
}

#[test]
fn podman_exports_only_changed_layers() {
    check("podman", "");
}

mod full {
    use super::*;

    #[test]
    fn buildah_exports_only_changed_layers() {
        check("buildah", "");
    }

    mod needs_oracle {
        use super::*;

        #[test]
        fn docker_exports_only_changed_layers() {
            check(
        "docker",
        "dockerd --data-root /srv/docker --storage-driver vfs --bridge none --iptables=false >/srv/dockerd.log 2>&1 &
        until docker info >/dev/null 2>&1; do ((++n < 600)); sleep 0.2; done",
    );
        }
    }
}
