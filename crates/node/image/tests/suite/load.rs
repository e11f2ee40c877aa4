//! Loading: names, platforms, and the exact error messages for invalid archives.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use error_chain::chain;
use image::{Digest, FileContent, FileEntry, ImageConfig};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use crate::support::{Home, Layout, Layouts, Tar, architecture, entry, gzip, home, listing, load};

fn layer(text: &str) -> Vec<u8> {
    Tar::new().file("file", text).end()
}

/// Returns the layout as an archive, in the order of skopeo.
fn archive(dir: &Path) -> Vec<u8> {
    let mut tar = Tar::new();
    let mut names: Vec<String> = listing(dir).into_keys().collect();
    names.sort();
    for name in names.iter().filter(|name| dir.join(name).is_file()) {
        tar = tar.member(b'0', name, "", 0o644, &fs::read(dir.join(name)).unwrap());
    }
    tar.end()
}

fn failure(home: &Home, bytes: &[u8], name: Option<&str>) -> String {
    let error = home.store.load_archive(bytes, name).unwrap_err();
    assert!(home.store.list().unwrap().is_empty(), "something of a bad archive was kept");
    assert!(listing(&home.path("store/blobs/sha256")).is_empty(), "a blob of a bad archive was kept");
    assert!(listing(&home.path("store/tmp")).is_empty(), "a temporary file was left");
    chain(&error)
}

#[test]
fn invalid_archives_are_refused_with_a_solution() {
    let home = home();
    let layout = Layout::simple(home.path("good"), &[layer("one")]);
    let good = archive(&layout.dir);
    let blob = |what: &[u8]| format!("blobs/sha256/{}", Digest::of(what).hex());
    let layer_file = blob(&layer("one"));
    let spoiled = |change: &dyn Fn(&Path)| {
        let dir = home.path("spoiled");
        let _ = fs::remove_dir_all(&dir);
        let layout = Layout::simple(dir.clone(), &[layer("one")]);
        change(&layout.dir);
        archive(&dir)
    };
    let cases: Vec<(Vec<u8>, String)> = vec![
        (
            vec![],
            "this is neither an OCI nor a Docker image archive: it has no index.json and no manifest.json, but no files \
             at all. Use the output of \"skopeo copy\", \"buildah push\", \"podman save\" or \"docker save\""
                .into(),
        ),
        (
            b"#!/bin/sh\necho this is a script\n".repeat(50),
            "the archive is unreadable; make it again: there is no tar header at byte 0; this is not a tar stream, or it is \
             damaged"
                .into(),
        ),
        (
            good[..700].to_vec(),
            format!(
                "the archive is unreadable after \"{}\"; make it again: the stream ends in the middle of a member; it was cut \
                 off on the way",
                first_file(&good)
            ),
        ),
        (
            gzip(&good)[..200].to_vec(),
            format!(
                "the archive is unreadable after \"{}\"; make it again: the stream ends in the middle of a member; it was cut \
                 off on the way",
                first_file(&good)
            ),
        ),
        (
            Tar::new().file("etc/passwd", "").file("bin/sh", "").file("bin/ls", "").file("x", "").end(),
            "this is neither an OCI nor a Docker image archive: it has no index.json and no manifest.json, but \
             \"bin/ls\", \"bin/sh\", \"etc/passwd\" and 1 more files. Use the output of \"skopeo copy\", \"buildah push\", \
             \"podman save\" or \"docker save\""
                .into(),
        ),
        (
            spoiled(&|dir| fs::remove_file(dir.join(&layer_file)).unwrap()),
            format!(
                "{layer_file} is missing, although blobs/sha256/MANIFEST names it; the image was copied incompletely: copy it \
                 again"
            ),
        ),
        (
            spoiled(&|dir| fs::write(dir.join(&layer_file), "short").unwrap()),
            format!("{layer_file} has 5 bytes where 2048 are expected; it was damaged on the way: copy it again"),
        ),
        (
            spoiled(&|dir| fs::write(dir.join(&layer_file), layer("two")).unwrap()),
            format!(
                "{layer_file} has digest {} where {} is expected; it was damaged on the way: copy it again",
                Digest::of(&layer("two")),
                Digest::of(&layer("one"))
            ),
        ),
        (
            spoiled(&|dir| fs::write(dir.join("index.json"), "{\"schemaVersion\": 2,").unwrap()),
            "index.json cannot be understood; the image is invalid: EOF while parsing a value at line 1 column 20".into(),
        ),
        (
            spoiled(&|dir| fs::write(dir.join("index.json"), "{\"schemaVersion\":2,\"manifests\":[]}").unwrap()),
            "the archive has no image in it".into(),
        ),
        (
            spoiled(&|dir| {
                let text = fs::read_to_string(dir.join("index.json")).unwrap();
                fs::write(dir.join("index.json"), text.replace("sha256:", "sha512:")).unwrap();
            }),
            "index.json cannot be understood; the image is invalid: DIGEST is not a digest: expected \
             \"sha256:\" and 64 lower-case hex digits at line 1 column 172"
                .into(),
        ),
        (
            spoiled(&|dir| {
                let text = fs::read_to_string(dir.join("index.json")).unwrap();
                fs::write(dir.join("index.json"), text.replace("test:1", "Bad Name")).unwrap();
            }),
            "image name \"Bad Name\" has capital letters in its repository; repositories are lower-case".into(),
        ),
        (
            spoiled(&|dir| {
                let layout = Layout { dir: dir.to_owned() };
                let foreign = layout.image("pdp11", &[]);
                layout.index(&[entry(&foreign, "old:1")]);
            }),
            format!("the image is for linux/pdp11, but this node is linux/{}; get the image for this architecture", architecture()),
        ),
        (
            Tar::new().file("manifest.json", r#"[{"Config":"c.json","RepoTags":["a:1"],"Layers":[]}]"#).end(),
            "c.json is missing, although manifest.json names it; the image was copied incompletely: copy it again".into(),
        ),
    ];
    let mut cases = cases;
    cases.extend(hostile_cases(&home));
    for (bytes, expected) in cases {
        let seen = failure(&home, &bytes, None);
        assert_eq!(masked(&seen), masked(&expected));
    }
    let name = failure(&home, &good, Some("app@sha256:00"));
    assert!(name.starts_with("image name \"app@sha256:00\" ends in a bad digest"), "{name}");
}

/// Returns hostile archives that exhaust time or memory, or use one name for two images.
fn hostile_cases(home: &Home) -> Vec<(Vec<u8>, String)> {
    let names = (0..17).fold(Tar::new(), |tar, _| {
        tar.member(b'K', "././@LongLink", "", 0, &vec![b'x'; 1_000_000])
            .symlink("link", "replaced by the long one")
    });
    let members = (0..100_001).fold(Tar::new(), |tar, _| tar.dir("d"));
    let chain = (0..100).fold(Tar::new().file("link-100", "[]"), |tar, i| {
        tar.symlink(&format!("link-{i}"), &format!("link-{}", i + 1))
    });
    let chain = chain.file("manifest.json", r#"[{"Config":"link-0","RepoTags":["a:1"],"Layers":[]}]"#);
    let (one, two) = (layer("one"), layer("two"));
    let config =
        |tar: &[u8]| format!(r#"{{"rootfs":{{"type":"layers","diff_ids":["{}"]}}}}"#, Digest::of(tar));
    let one_name = r#"[{"Config":"a.json","RepoTags":["a:1"],"Layers":["one"]},
        {"Config":"b.json","RepoTags":["docker.io/library/a:1"],"Layers":["two"]}]"#;
    let one_name = Tar::new()
        .member(b'0', "one", "", 0o644, &one)
        .member(b'0', "two", "", 0o644, &two)
        .file("a.json", &config(&one))
        .file("b.json", &config(&two))
        .file("manifest.json", one_name);
    let tall = home.path("tall");
    Layout::simple(tall.clone(), &vec![layer("one"); 499]);
    vec![
        (
            names.end(),
            "the names in the archive take more than 16777216 bytes; no image archive has such names".into(),
        ),
        (
            members.end(),
            "the archive has more than 100000 files; no image archive is made of so many".into(),
        ),
        (
            chain.end(),
            "link-0 is missing, although manifest.json names it; the image was copied incompletely: copy it again".into(),
        ),
        (
            one_name.end(),
            "the archive has two images called a:1; give it one image of that name, or load them one by one".into(),
        ),
        (
            archive(&tall),
            "MANIFEST lists 499 layers, but a container can have no more than 498; build the image with fewer".into(),
        ),
    ]
}

/// Removes the parts of a message that depend on the exact bytes of a manifest.
fn masked(text: &str) -> String {
    let words = text.split(' ').map(|word| {
        let names =
            text.contains(&format!("although {word} names")) || text.contains(&format!("{word} lists"));
        let named_by = word.starts_with("blobs/sha256/") && names;
        if named_by {
            "MANIFEST".to_owned()
        } else if word.starts_with("\"sha512:") || word == "DIGEST" {
            "DIGEST".to_owned()
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

fn first_file(tar: &[u8]) -> String {
    String::from_utf8_lossy(tar[..100].split(|byte| *byte == 0).next().unwrap()).into_owned()
}

#[test]
fn selects_the_image_for_this_node_and_finds_it_by_the_digest_of_the_index() {
    let home = home();
    let layout = Layout::new(home.path("layout"));
    let tar = layer("native");
    let native = layout.image(architecture(), &[(&tar, Digest::of(&tar))]);
    let foreign = layout.image("pdp11", &[]);
    let item = |(digest, size): &(Digest, usize), os: &str, architecture: &str| {
        format!(
            r#"{{"mediaType":"application/vnd.docker.distribution.manifest.v2+json","digest":"{digest}","size":{size},
            "platform":{{"os":"{os}","architecture":"{architecture}"}}}}"#
        )
    };
    let list = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.docker.distribution.manifest.list.v2+json","manifests":[{},{},{}]}}"#,
        item(&foreign, "linux", "pdp11"),
        item(&native, "linux", architecture()),
        item(&foreign, "unknown", "unknown"),
    );
    let list_digest = layout.blob(list.as_bytes());
    let listed = |name: &str| {
        entry(&(list_digest.clone(), list.len()), name)
            .replace("vnd.oci.image.manifest.v1", "vnd.docker.distribution.manifest.list.v2")
    };
    layout.index(&[listed("app:1")]);
    let images = home.store.load_layout(&layout.dir, None).unwrap();
    assert_eq!((images[0].name.as_str(), &images[0].digest), ("app:1", &native.0));
    for reference in [format!("app@{list_digest}"), format!("app@{}", native.0), native.0.to_string()] {
        assert_eq!(home.store.resolve(&reference).unwrap(), Some(native.0.clone()), "{reference}");
    }
    assert_eq!(home.store.prepare(&native.0).unwrap().layers.len(), 1);
    assert!(home.store.remove(&format!("app@{list_digest}")).unwrap());
    assert!(home.store.list().unwrap().is_empty());
}

#[test]
fn docker_archives_with_links_between_layers_and_several_names() {
    let home = home();
    let (one, two) = (layer("one"), layer("two"));
    let config = |tars: &[&[u8]]| {
        let ids: Vec<String> = tars.iter().map(|tar| format!("\"{}\"", Digest::of(tar))).collect();
        format!(r#"{{"rootfs":{{"type":"layers","diff_ids":[{}]}}}}"#, ids.join(","))
    };
    let manifest = r#"[{"Config":"a.json","RepoTags":["a:1","a:latest"],"Layers":["x/layer.tar","y/layer.tar"]},
        {"Config":"b.json","RepoTags":["b"],"Layers":["z/layer.tar","zipped"]}]"#;
    let tar = Tar::new()
        .dir("x")
        .member(b'0', "x/layer.tar", "", 0o644, &one)
        .member(b'0', "y/layer.tar", "", 0o644, &two)
        .symlink("z/layer.tar", "../x/layer.tar")
        .member(b'0', "zipped", "", 0o644, &gzip(&two))
        .file("a.json", &config(&[&one, &two]))
        .file("b.json", &config(&[&one, &two]))
        .file("manifest.json", manifest)
        .end();
    let error = home.store.load_archive(&tar[..], Some("c")).unwrap_err();
    assert_eq!(
        chain(&error),
        "no image in the archive is called c:latest; it has 2 images: a:1, a:latest, b:latest. Give one of these names, or none \
         to load all"
    );
    let images = home.store.load_archive(&zstd::encode_all(&tar[..], 1).unwrap()[..], None).unwrap();
    assert_eq!(
        images.iter().map(|image| image.name.as_str()).collect::<Vec<_>>(),
        ["a:1", "a:latest", "b:latest"]
    );
    let listed = home.store.list().unwrap();
    assert_eq!(listed, images);
    // The layers differ in compression only, so they are unpacked once.
    let a = home.store.prepare(&images[0].digest).unwrap();
    let b = home.store.prepare(&images[2].digest).unwrap();
    assert_ne!(a.digest, b.digest);
    assert_eq!(a.layers, b.layers);
}

/// Returns an index entry with this media type, which describes `bytes`.
fn other_entry(layout: &Layout, media_type: &str, bytes: &str, more: &str) -> String {
    let (digest, size) = (layout.blob(bytes.as_bytes()), bytes.len());
    format!(r#"{{"mediaType":"{media_type}","digest":"{digest}","size":{size}{more}}}"#)
}

/// Returns content that tools add to an image layout beside images.
fn other_content(layout: &Layout, named: bool) -> Vec<String> {
    let manifest = "application/vnd.oci.image.manifest.v1+json";
    let name = |name: &str| match named {
        true => format!(r#","annotations":{{"org.opencontainers.image.ref.name":"{name}"}}"#),
        false => String::new(),
    };
    let document = |config: &str, layer: &str| {
        let config_bytes =
            r#"{"architecture":"","os":"","config":{},"rootfs":{"type":"layers","diff_ids":[]}}"#;
        let config = other_entry(layout, config, config_bytes, "");
        let layer = other_entry(layout, layer, "payload", "");
        format!(r#"{{"schemaVersion":2,"mediaType":"{manifest}","config":{config},"layers":[{layer}]}}"#)
    };
    let signature = document(
        "application/vnd.oci.image.config.v1+json",
        "application/vnd.dev.cosign.simplesigning.v1+json",
    );
    let bill = document("application/vnd.oci.empty.v1+json", "application/spdx+json");
    let chart = document(
        "application/vnd.cncf.helm.config.v1+json",
        "application/vnd.cncf.helm.chart.content.v1.tar+gzip",
    );
    let attestation = document("application/vnd.oci.image.config.v1+json", "application/vnd.in-toto+json");
    let reference = r#","annotations":{"vnd.docker.reference.type":"attestation-manifest"}"#;
    vec![
        other_entry(layout, manifest, &signature, &name("sha256-00.sig")),
        other_entry(layout, manifest, &bill, &name("bill")),
        other_entry(layout, manifest, &chart, &name("chart:1")),
        other_entry(layout, manifest, &attestation, reference),
        other_entry(
            layout,
            "application/vnd.oci.artifact.manifest.v1+json",
            r#"{"blobs":[]}"#,
            &name("artifact"),
        ),
        other_entry(layout, "text/plain", "not a document", &name("note")),
        format!(
            r#"{{"mediaType":"application/x-unknown","digest":"{}","size":3}}"#,
            Digest::of(b"not in the layout")
        ),
    ]
}

#[test]
fn skips_content_that_is_not_a_container_image() {
    let home = home();
    for named in [false, true] {
        let layout = Layout::new(home.path(&format!("layout-{named}")));
        let tar = layer("image");
        let image = layout.image(architecture(), &[(&tar, Digest::of(&tar))]);
        let unnamed = other_entry_of(&image);
        let others = other_content(&layout, named);
        let with = |image: String| [&others[..3], &[image], &others[3..]].concat();
        layout.index(&with(entry(&image, "app:1")));
        for name in [None, Some("app:1"), Some("other")] {
            for images in [
                home.store.load_layout(&layout.dir, name).unwrap(),
                home.store.load_archive(&archive(&layout.dir)[..], name).unwrap(),
            ] {
                assert_eq!((images.len(), &images[0].digest), (1, &image.0));
                assert!(images[0].name.starts_with(name.unwrap_or("app:1")), "{images:?}");
            }
        }
        layout.index(&with(unnamed));
        let images = home.store.load_layout(&layout.dir, Some("given")).unwrap();
        assert_eq!((images.len(), images[0].name.as_str()), (1, "given:latest"));
        let error = home.store.load_layout(&layout.dir, None).unwrap_err();
        assert_eq!(chain(&error), "the image has no name in the archive; give it one with --name");
        // Without any image, the error names the content that exists.
        layout.index(&others[..1]);
        let error = chain(&home.store.load_layout(&layout.dir, Some("given")).unwrap_err());
        let expected = "is of type \"application/vnd.dev.cosign.simplesigning.v1+json\", which is not a container image; only \
                        OCI and Docker v2 images are loaded";
        assert!(error.ends_with(expected), "{error}");
        layout.index(&others[5..]);
        let error = chain(&home.store.load_layout(&layout.dir, None).unwrap_err());
        assert!(error.contains("is of type \"text/plain\", which is not a container image"), "{error}");
    }
}

fn other_entry_of((digest, size): &(Digest, usize)) -> String {
    format!(
        r#"{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"{digest}","size":{size}}}"#
    )
}

#[test]
fn ignores_unnamed_leftovers_and_unselected_images() {
    let home = home();
    let layout = Layout::new(home.path("my-app"));
    let (old, new) = (layer("old"), layer("new"));
    let leftover = layout.image(architecture(), &[(&old, Digest::of(&old))]);
    let current = layout.image(architecture(), &[(&new, Digest::of(&new))]);
    let foreign = layout.image("pdp11", &[]);
    layout.index(&[other_entry_of(&leftover), entry(&current, "1.36"), entry(&foreign, "pdp")]);
    // Buildah may or may not delete the blobs of such an entry.
    fs::remove_file(layout.dir.join("blobs/sha256").join(leftover.0.hex())).unwrap();
    let images = home.store.load_layout(&layout.dir, Some("app:1.36")).unwrap();
    assert_eq!((images.len(), images[0].name.as_str(), &images[0].digest), (1, "app:1.36", &current.0));
    let error = chain(&home.store.load_layout(&layout.dir, None).unwrap_err());
    assert!(error.starts_with("the image is for linux/pdp11"), "{error}");
    layout.index(&[other_entry_of(&leftover), entry(&current, "v1.0.0-RC1"), entry(&current, "latest")]);
    let images = home.store.load_layout(&layout.dir, None).unwrap();
    let names: Vec<_> = images.iter().map(|image| image.name.as_str()).collect();
    assert_eq!(names, ["my-app:latest", "my-app:v1.0.0-RC1"]);
    let images = home.store.load_archive(&archive(&layout.dir)[..], Some("registry.example/app")).unwrap();
    let names: Vec<_> = images.iter().map(|image| image.name.as_str()).collect();
    assert_eq!(names, ["registry.example/app:latest", "registry.example/app:v1.0.0-RC1"]);
    let error = chain(&home.store.load_archive(&archive(&layout.dir)[..], None).unwrap_err());
    let expected = "the archive has only the tags latest, v1.0.0-RC1 for its images and no repository; load them with --name \
                    REPOSITORY, or one with --name REPOSITORY:latest";
    assert_eq!(error, expected);
}

/// Each level of nested indexes refers to all of the next one, and the last level contains no image.
#[test]
fn nested_indexes_are_refused_in_limited_time() {
    let home = home();
    let layout = Layout::new(home.path("layout"));
    let manifest = "application/vnd.oci.image.manifest.v1+json";
    let list = "application/vnd.oci.image.index.v1+json";
    let bill =
        format!(r#"{{"config":{0},"layers":[]}}"#, other_entry(&layout, "application/spdx+json", "{}", ""));
    let mut level: Vec<String> =
        (0..100).map(|i| other_entry(&layout, manifest, &format!("{bill}{}", " ".repeat(i)), "")).collect();
    for _ in 0..4 {
        let all = level.join(",");
        let next =
            |i| other_entry(&layout, list, &format!(r#"{{"manifests":[{all}]}}{}"#, " ".repeat(i)), "");
        level = (0..100).map(next).collect();
    }
    layout.index(&level);
    let error = chain(&home.store.load_layout(&layout.dir, Some("app")).unwrap_err());
    assert!(error.starts_with("the documents in the archive refer to each other so often"), "{error}");
}

/// An index with a random mixture of images and other content under random names, and then with damaged bytes.
#[test]
fn loads_only_images_from_any_index() {
    let home = home();
    let layout = Layout::new(home.path("layout"));
    let tars = ["one", "two"].map(layer);
    let images = tars.each_ref().map(|tar| layout.image(architecture(), &[(tar, Digest::of(tar))]));
    let mut entries: Vec<String> = images.iter().cycle().take(6).map(other_entry_of).collect();
    entries.extend(other_content(&layout, false));
    let annotated = |entry: &String, name: &Option<String>, platform: &Option<&str>| {
        let mut value: serde_json::Value = serde_json::from_str(entry).unwrap();
        if let Some(name) = name {
            value["annotations"]["org.opencontainers.image.ref.name"] = name.as_str().into();
        }
        if let Some(platform) = platform {
            value["platform"] = serde_json::json!({"os": "linux", "architecture": platform});
        }
        value.to_string()
    };
    let entry = (
        any::<proptest::sample::Index>(),
        proptest::option::of("(app:1|db|1\\.36|latest|x/y:z|[A-Za-z0-9:/@+.-]{0,8})"),
        proptest::option::of(proptest::sample::select(vec![architecture(), "pdp11"])),
    );
    let case = (
        proptest::collection::vec(entry, 0..6),
        proptest::option::of("(app|db|1\\.36)(:1)?"),
        proptest::option::weighted(0.3, (any::<proptest::sample::Index>(), any::<u8>())),
    );
    let config = ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() };
    let loaded = std::cell::Cell::new(0);
    let outcome = TestRunner::new(config).run(&case, |(chosen, name, damage)| {
        layout.index(
            &chosen
                .iter()
                .map(|(i, name, platform)| annotated(i.get(&entries), name, platform))
                .collect::<Vec<_>>(),
        );
        let index = layout.dir.join("index.json");
        let mut text = fs::read(&index).unwrap();
        if let Some((at, byte)) = damage {
            let at = at.index(text.len());
            text[at] = byte;
        }
        fs::write(&index, text).unwrap();
        match home.store.load_layout(&layout.dir, name.as_deref()) {
            Ok(found) => {
                prop_assert!(!found.is_empty());
                for image in found {
                    prop_assert!(images.iter().any(|(digest, _)| *digest == image.digest));
                    prop_assert_eq!(home.store.resolve(&image.name).unwrap(), Some(image.digest.clone()));
                    prop_assert!(home.store.prepare(&image.digest).is_ok());
                }
                loaded.set(loaded.get() + 1);
            }
            Err(error) => prop_assert!(!chain(&error).is_empty()),
        }
        prop_assert!(listing(&home.path("store/tmp")).is_empty());
        Ok(())
    });
    outcome.unwrap();
    assert!(loaded.get() > 50, "only {} cases were loaded", loaded.get());
}

#[test]
fn names_move_and_images_in_use_survive_their_removal() {
    let home = home();
    let old = load(&home, &[layer("old")]);
    let new = load(&home, &[layer("new")]);
    assert_ne!(old.digest, new.digest);
    let resolve = |reference: &str| home.store.resolve(reference).unwrap();
    assert_eq!(resolve("docker.io/library/test:1"), Some(new.digest.clone()));
    assert_eq!(resolve("test"), None);
    assert_eq!(resolve(&format!("test@{}", old.digest)), Some(old.digest.clone()));
    // The image is in use although it has no name, as for a rollback.
    let in_use = BTreeSet::from([old.digest.clone()]);
    assert_eq!(home.store.collect_garbage(&home.store.unused(&in_use), &BTreeSet::new()).unwrap().images, 0);
    let prepared = home.store.prepare(&old.digest).unwrap();
    // The image has no name, but is prepared.
    assert_eq!(
        home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap().images,
        0
    );
    assert!(prepared.layers[0].exists());
    drop(prepared);
    let freed = home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap();
    assert_eq!((freed.images, freed.blobs, freed.layers), (1, 3, 1));
    assert_eq!(resolve(old.digest.as_str()), None);
    assert_eq!(
        chain(&home.store.prepare(&old.digest).unwrap_err()),
        format!("image {} is not in the store; load it again", old.digest)
    );
    assert!(home.store.prepare(&new.digest).is_ok());
    let list = format!("other@{}", new.digest);
    assert!(!home.store.remove(&list).unwrap(), "a digest with another repository took the name");
    assert!(home.store.remove("test:1").unwrap() && !home.store.remove("test:1").unwrap());
    let freed = home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap();
    assert_eq!((freed.images, freed.layers), (1, 1));
    assert!(
        listing(&home.path("store/blobs/sha256")).is_empty()
            && listing(&home.path("store/layers")).is_empty()
    );
}

#[test]
fn garbage_collection_removes_leftovers_of_crashes_and_keeps_shared_layers() {
    let home = home();
    let shared = layer("shared");
    let one = load(&home, &[shared.clone(), layer("one")]);
    home.store.prepare(&one.digest).unwrap();
    let two = load(&home, &[shared.clone(), layer("two")]);
    home.store.prepare(&two.digest).unwrap();
    fs::write(home.path("store/blobs/sha256").join(Digest::of(b"orphan").hex()), "orphan").unwrap();
    let freed = home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap();
    // The first image lost its name to the second one; shared layers are kept.
    assert_eq!((freed.images, freed.blobs, freed.layers), (1, 4, 1));
    assert_eq!(home.store.prepare(&two.digest).unwrap().layers.len(), 2);
}

#[test]
fn damaged_blobs_are_detected_and_repaired_by_loading_again() {
    let home = home();
    let image = load(&home, &[layer("x")]);
    let blob = home.path("store/blobs/sha256").join(Digest::of(&layer("x")).hex());
    fs::remove_file(&blob).unwrap();
    fs::write(&blob, layer("y")).unwrap();
    let error = chain(&home.store.prepare(&image.digest).unwrap_err());
    assert!(error.contains("its content has digest"), "{error}");
    fs::remove_file(&blob).unwrap();
    let error = chain(&home.store.prepare(&image.digest).unwrap_err());
    let digest = Digest::of(&layer("x"));
    assert_eq!(
        error,
        format!("image test:1: the stored layer {digest} is damaged or missing; load the image again")
    );
    load(&home, &[layer("x")]);
    assert!(home.store.prepare(&image.digest).is_ok());
}

#[test]
fn an_image_from_files_is_reproducible_and_complete() {
    let file = |path: &str, mode, content| FileEntry { path: path.to_owned(), mode, content };
    let source = tempfile::NamedTempFile::new().unwrap();
    fs::write(source.path(), "x".repeat(1000)).unwrap();
    let long = format!("/{}name", "directory/".repeat(20));
    let files = [
        file("/bin/program", 0o755, FileContent::CopyOf(source.path().to_owned())),
        file("/bin/alias", 0o777, FileContent::SymlinkTo("program".into())),
        file("/etc/note", 0o600, FileContent::Bytes(b"note".to_vec())),
        file("/tmp", 0o1777, FileContent::Directory),
        file(&long, 0o644, FileContent::Bytes(vec![])),
    ];
    let config = ImageConfig { entrypoint: vec!["/bin/program".into()], ..ImageConfig::default() };
    let (here, there) = (home(), home());
    let image =
        here.store.import(&files, vec![("wharf.local/hello", config.clone())], None).unwrap().remove(0);
    let mut shuffled = files.to_vec();
    shuffled.reverse();
    let other = there.store.import(&shuffled, vec![("other", config.clone())], None).unwrap().remove(0);
    assert_eq!(image.digest, other.digest);
    assert_eq!(image.name, "wharf.local/hello:latest");
    let prepared = here.store.prepare(&image.digest).unwrap();
    assert_eq!(prepared.config, config);
    let found = listing(&prepared.layers[0]);
    let x = Digest::of("x".repeat(1000).as_bytes()).hex()[..8].to_owned();
    assert_eq!(found["bin/program"], format!("755 0:0 1000 {x}"));
    assert_eq!(found["bin/alias"], "777 0:0 -> program");
    assert_eq!((found["tmp"].as_str(), found["bin"].as_str()), ("1777 0:0 dir", "755 0:0 dir"));
    assert!(found.contains_key(&long[1..]), "{found:?}");
    for (path, problem) in [
        ("relative", "the path has to be absolute"),
        ("/a/../b", "the path has an empty component, \".\" or \"..\" in it"),
        ("/bin/program", "the path is given twice"),
    ] {
        let twice = [files[0].clone(), file(path, 0o644, FileContent::Bytes(vec![]))];
        let error = here.store.import(&twice, vec![("x", config.clone())], None).unwrap_err();
        assert_eq!(chain(&error), format!("file {path:?} of the image to build: {problem}"));
    }
}

#[test]
fn images_without_layers_have_an_empty_directory_to_mount() {
    let home = home();
    let image = load(&home, &[]);
    let prepared = home.store.prepare(&image.digest).unwrap();
    assert_eq!(prepared.layers.len(), 1);
    assert!(listing(&prepared.layers[0]).is_empty());
    home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap();
    assert!(prepared.layers[0].is_dir());
}

#[test]
fn archives_are_read_to_their_end_so_that_their_writer_gets_no_sigpipe() {
    let home = home();
    let layout = Layout::simple(home.path("layout"), &[Tar::new().file("a", "text").end()]);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_dir_all(".", &layout.dir).unwrap();
    let padded = [archive.into_inner().unwrap(), vec![0; 1 << 20]].concat();
    let mut unread = &padded[..];
    home.store.load_archive(&mut unread, Some("app:1")).unwrap();
    assert_eq!(unread.len(), 0);
}
