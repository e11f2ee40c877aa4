//! Random invalid images from a fixed seed: each is loaded or refused, and nothing outside the store changes.

use std::cell::Cell;
use std::fs;

use error_chain::chain;
use image::Digest;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};

use crate::support::{Layout, Layouts, Tar, architecture, entry, home, listing};

fn runner(cases: u32) -> TestRunner {
    TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() })
}

/// Paths that often collide, and some that lead elsewhere. `VICTIM` is replaced by a directory outside the store.
const PATHS: [&str; 16] = [
    "a",
    "a/",
    "a/b",
    "a/b/c",
    "./a/./b",
    "link",
    "link/b",
    "link/link/c",
    "/a",
    "..",
    "a/../../x",
    "VICTIM/file",
    ".wh.a",
    "a/.wh.b",
    "a/.wh..wh..opq",
    ".wh..wh..opq",
];
const TARGETS: [&str; 9] = ["a", "a/b", "link", ".", "..", "/", "../../../..", "VICTIM", ""];
/// Files, links, devices and directories; the extensions of GNU and POSIX; and one unknown kind.
const KINDS: &[u8] = b"001112223455566LKxgSZ";

#[test]
fn any_layer_is_unpacked_or_refused() {
    let home = home();
    let victim = home.path("victim");
    fs::create_dir_all(victim.join("a")).unwrap();
    fs::write(victim.join("file"), "untouched").unwrap();
    let before = listing(&victim);
    let outside = |text: &str| text.replace("VICTIM", victim.to_str().unwrap());
    let mode = select(vec![0_u32, 0o644, 0o755, 0o4755, 0o1777, 0o7777]);
    let member = (select(KINDS), select(&PATHS[..]), select(&TARGETS[..]), mode, 0_usize..3);
    let damage = proptest::option::weighted(0.3, (any::<Index>(), any::<u8>()));
    let layers = proptest::collection::vec((proptest::collection::vec(member, 0..10), damage), 1..3);
    let unpacked = Cell::new(0);
    let outcome = runner(500).run(&layers, |layers| {
        let tar = |(members, damage): (Vec<_>, Option<(Index, u8)>)| {
            let add = |tar: Tar, (kind, path, target, mode, blocks): (u8, &str, &str, u32, usize)| {
                // Only files and extensions have content.
                let size = if b"0LKxgSZ".contains(&kind) { blocks * 300 } else { 0 };
                tar.member(kind, &outside(path), &outside(target), mode, &vec![b'7'; size])
            };
            let mut bytes = members.into_iter().fold(Tar::new(), add).end();
            if let Some((at, value)) = damage {
                let at = at.index(bytes.len());
                bytes[at] = value;
            }
            bytes
        };
        let image = crate::support::load(&home, &layers.into_iter().map(tar).collect::<Vec<_>>());
        match home.store.prepare(&image.digest) {
            Ok(_) => unpacked.set(unpacked.get() + 1),
            Err(error) => prop_assert!(chain(&error).contains("cannot unpack layer"), "{}", chain(&error)),
        }
        prop_assert_eq!(&listing(&victim), &before);
        prop_assert!(listing(&home.path("store/tmp")).is_empty());
        Ok(())
    });
    outcome.unwrap();
    assert!(unpacked.get() > 50, "only {} cases were unpacked", unpacked.get());
}

/// Returns the paths of all values in a document, outermost first.
fn places(value: &Value, path: &str, found: &mut Vec<String>) {
    found.push(path.to_owned());
    let escaped = |key: &str| key.replace('~', "~0").replace('/', "~1");
    match value {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, value)| places(value, &format!("{path}/{}", escaped(key)), found));
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(i, value)| places(value, &format!("{path}/{i}"), found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn any_documents_make_an_image_or_are_refused() {
    let home = home();
    let layout = Layout::new(home.path("layout"));
    let layer = Tar::new().dir("etc").file("etc/passwd", "web:x:7:8::/:/bin/sh\n").end();
    let config = json!({
        "created": "2026-01-01T00:00:00Z", "architecture": architecture(), "os": "linux",
        "config": {
            "User": "web", "ExposedPorts": {"80/tcp": {}}, "Env": ["PATH=/bin"], "Entrypoint": ["/bin/sh"], "Cmd": ["-c", "id"],
            "Volumes": {"/data": {}}, "WorkingDir": "/srv", "Labels": {"a": "b"}, "StopSignal": "SIGINT",
            "Healthcheck": {"Test": ["CMD", "true"], "Interval": 1_000_000_000, "Timeout": 0, "Retries": 3},
        },
        "rootfs": {"type": "layers", "diff_ids": [Digest::of(&layer)]},
    });
    let manifest = |config: &[u8]| {
        json!({
            "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": {
                "mediaType": "application/vnd.oci.image.config.v1+json",
                "digest": layout.blob(config), "size": config.len(),
            },
            "layers": [{
                "mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": layout.blob(&layer), "size": layer.len(),
            }],
        })
    };
    let odd = select(vec![
        Value::Null,
        json!(true),
        json!(-1),
        json!(u64::MAX),
        json!(1e300),
        json!(""),
        json!("\0"),
        json!("web:\u{202e}"),
        json!("sha256:00"),
        json!("x".repeat(100_000)),
        json!([]),
        json!([null]),
        json!({}),
        json!({"/": null, "": 1}),
    ]);
    let changes = || proptest::collection::vec((any::<Index>(), odd.clone()), 0..3);
    let change = |mut document: Value, changes: Vec<(Index, Value)>| {
        for (place, value) in changes {
            let mut found = Vec::new();
            places(&document, "", &mut found);
            let place = &found[place.index(found.len())];
            *document.pointer_mut(place).unwrap() = value;
        }
        document.to_string()
    };
    let loaded = Cell::new(0);
    let outcome = runner(500).run(&(changes(), changes()), |(of_config, of_manifest)| {
        let config = change(config.clone(), of_config);
        let manifest = change(manifest(config.as_bytes()), of_manifest);
        layout.index(&[entry(&(layout.blob(manifest.as_bytes()), manifest.len()), "test:1")]);
        match home.store.load_layout(&layout.dir, None) {
            Ok(images) => {
                loaded.set(loaded.get() + 1);
                let prepared = home.store.prepare(&images[0].digest);
                let user =
                    prepared.map(|prepared| home.store.user(&prepared, &prepared.config.user).map(drop));
                if let Ok(Err(error)) = user {
                    prop_assert!(!chain(&error).is_empty());
                }
            }
            Err(error) => prop_assert!(chain(&error).len() < 1_000, "{}", chain(&error)),
        }
        Ok(())
    });
    outcome.unwrap();
    assert!(loaded.get() > 50, "only {} cases were loaded", loaded.get());
}

#[test]
fn any_platforms_of_an_index_are_loaded_or_refused() {
    let home = home();
    let layout = Layout::new(home.path("layout"));
    let layer = Tar::new().file("a", "text").end();
    let text = || prop_oneof![3 => "amd64|arm64|aarch64|unknown|v8|", 1 => "[a-z0-9/]{0,20}|.{0,8}"];
    let entries = proptest::collection::vec(("linux|linux|unknown|windows", text(), text(), text()), 1..5);
    let loaded = Cell::new(0);
    let outcome = runner(100).run(&entries, |entries| {
        let entry = |(os, listed, variant, built): &(String, String, String, String)| {
            if let Ok(platform) = format!("{os}/{listed}/{variant}").parse::<image::Platform>() {
                assert_eq!(platform.to_string().parse(), Ok(platform));
            }
            let built: String = built.chars().filter(char::is_ascii_alphanumeric).collect();
            let (digest, size) = layout.image(&built, &[(&layer, Digest::of(&layer))]);
            let platform = json!({"os": os, "architecture": listed, "variant": variant});
            let name = json!({"org.opencontainers.image.ref.name": "app:1"});
            json!({"digest": digest, "size": size, "platform": platform, "annotations": name}).to_string()
        };
        layout.index(&entries.iter().map(entry).collect::<Vec<_>>());
        match home.store.load_layout_for(&layout.dir, None, image::Platforms::Present) {
            Ok(images) => {
                prop_assert!(home.store.part(&images[0].digest).unwrap().is_some());
                loaded.set(loaded.get() + 1);
            }
            Err(error) => prop_assert!(
                matches!(error, image::LoadError::NotLinux { .. } | image::LoadError::Empty),
                "{}",
                chain(&error)
            ),
        }
        Ok(())
    });
    outcome.unwrap();
    assert!(loaded.get() > 20, "only {} cases were loaded", loaded.get());
}
