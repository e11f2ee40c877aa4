//! Pulls an image that skopeo pushed from the reference implementation of a registry, with TLS and a password file.
//!
//! Needs the Debian packages docker-registry, apache2-utils and skopeo; without them this test fails.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use image_name::Digest;
use registry::{Client, Config, Problem};
use serde_json::{Value, json};

use crate::{blobs::content, config, explain, server::Authority, user};

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn run(command: &mut Command) -> String {
    let output =
        command.output().unwrap_or_else(|error| panic!("{command:?} is needed by this test: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a registry that accepts the user `me` with the password `secret`. Returns its host and port.
fn start_registry(folder: &Path, authority: &Authority) -> (Process, String) {
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).unwrap();
    write("ca.crt", &authority.root);
    write("server.pem", &authority.certificate);
    write("server.key.pem", &authority.key);
    write("htpasswd", &run(Command::new("htpasswd").args(["-Bbn", "me", "secret"])));
    let path = |name: &str| folder.join(name);
    let settings = json!({
        "version": "0.1",
        "storage": { "filesystem": { "rootdirectory": path("data") } },
        "auth": { "htpasswd": { "realm": "test", "path": path("htpasswd") } },
        "http": {
            "addr": "127.0.0.1:0",
            "secret": "test",
            "tls": { "certificate": path("server.pem"), "key": path("server.key.pem") },
        },
    });
    write("config.yml", &settings.to_string());
    let log = path("log");
    let mut command = Command::new("docker-registry");
    command
        .arg("serve")
        .arg(path("config.yml"))
        .stdout(Stdio::null())
        .stderr(fs::File::create(&log).unwrap());
    let child =
        command.spawn().unwrap_or_else(|error| panic!("docker-registry is needed by this test: {error}"));
    let process = Process(child);

    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let log = fs::read_to_string(&log).unwrap();
        if let Some((address, _)) = log.split_once("listening on ").and_then(|(_, rest)| rest.split_once(','))
        {
            return (process, address.to_owned());
        }
        assert!(Instant::now() < deadline, "docker-registry does not listen: {log}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Writes an image with one layer as an OCI layout.
fn write_layout(folder: &Path, layer: &[u8]) {
    fs::create_dir_all(folder.join("blobs/sha256")).unwrap();
    let add = |media_type: &str, bytes: &[u8]| {
        let digest = Digest::of(bytes);
        fs::write(folder.join("blobs/sha256").join(digest.hex()), bytes).unwrap();
        json!({ "mediaType": media_type, "digest": digest.as_str(), "size": bytes.len() })
    };
    let diff_ids = [Digest::of(layer)];
    let settings = json!({
        "architecture": "amd64", "os": "linux", "config": {},
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    let settings = add("application/vnd.oci.image.config.v1+json", settings.to_string().as_bytes());
    let layer = add("application/vnd.oci.image.layer.v1.tar", layer);
    let manifest = json!({ "schemaVersion": 2, "config": settings, "layers": [layer] }).to_string();
    let manifest = add("application/vnd.oci.image.manifest.v1+json", manifest.as_bytes());
    let index = json!({ "schemaVersion": 2, "manifests": [manifest] });
    fs::write(folder.join("index.json"), index.to_string()).unwrap();
    fs::write(folder.join("oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
}

#[tokio::test]
async fn pulls_an_image_that_skopeo_pushed() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new();
    let (_process, address) = start_registry(folder.path(), &authority);
    let (layout, layer) = (folder.path().join("layout"), content(5 << 20));
    write_layout(&layout, &layer);
    let certificates = folder.path().join("certificates");
    fs::create_dir(&certificates).unwrap();
    fs::copy(folder.path().join("ca.crt"), certificates.join("ca.crt")).unwrap();
    let mut push = Command::new("skopeo");
    push.args([
        "--insecure-policy",
        "copy",
        "--preserve-digests",
        "--dest-creds",
        "me:secret",
        "--dest-cert-dir",
    ]);
    push.arg(certificates)
        .arg(format!("oci:{}", layout.display()))
        .arg(format!("docker://{address}/team/app:1"));
    run(&mut push);

    let client = Client::new(Config { extra_authorities: authority.root.into_bytes(), ..config() }).unwrap();
    let (image, me) = (format!("{address}/team/app:1").parse().unwrap(), user("me", "secret"));
    let document = client.resolve(&image, Some(&me)).await.unwrap();
    assert_eq!(document.media_type, "application/vnd.oci.image.manifest.v1+json");
    let manifest: Value = serde_json::from_slice(&document.bytes).unwrap();
    let descriptor = &manifest["layers"][0];
    let digest: Digest = descriptor["digest"].as_str().unwrap().parse().unwrap();
    let repository = format!("{address}/team/app");
    let mut blob =
        client.blob(&repository, &digest, descriptor["size"].as_u64().unwrap(), Some(&me)).await.unwrap();
    let mut all = Vec::new();
    while let Some(data) = blob.next().await.unwrap() {
        all.extend_from_slice(&data);
    }
    assert!(all == layer);

    for credentials in [None, Some(user("me", "wrong"))] {
        let text = explain(client.resolve(&image, credentials.as_ref()).await.unwrap_err());
        assert!(
            text.contains("UNAUTHORIZED: authentication required; log in with `wharf registry login"),
            "{text}"
        );
    }
    let absent = format!("{address}/team/app:2").parse().unwrap();
    let error = client.resolve(&absent, Some(&me)).await.unwrap_err();
    assert!(matches!(*error.problem, Problem::NotFound(_)), "{error}");
    assert!(error.to_string().contains("MANIFEST_UNKNOWN"), "{error}");
    let error = client.blob(&repository, &Digest::of(b"absent"), 6, Some(&me)).await.unwrap_err();
    assert!(error.to_string().contains("BLOB_UNKNOWN"), "{error}");
}
