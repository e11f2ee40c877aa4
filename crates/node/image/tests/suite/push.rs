//! Pushing: first the parts, then the manifest.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use error_chain::chain;
use image::{Digest, PushError, Store, UploadId};

use crate::support::{Home, Layout, Layouts, Tar, architecture, gzip, home, listing};

fn id(number: u32) -> UploadId {
    format!("{number:032x}").parse().unwrap()
}

fn push(store: &Store, number: u32, content: &[u8]) -> Digest {
    let digest = Digest::of(content);
    let mut upload = store.upload(&id(number), Some(0)).unwrap();
    upload.write(content).unwrap();
    assert_eq!(upload.finish(&digest).unwrap(), content.len() as u64);
    digest
}

/// Returns an image with two layers: the parts that have to be pushed, and the manifest.
fn image(home: &Home) -> (Vec<Vec<u8>>, Vec<u8>) {
    let layout = Layout::new(home.path("source"));
    let tars: Vec<Vec<u8>> = (0..2).map(|n| Tar::new().file(&format!("file-{n}"), "text").end()).collect();
    let packed: Vec<(Vec<u8>, Digest)> = tars.iter().map(|tar| (gzip(tar), Digest::of(tar))).collect();
    let layers: Vec<(&[u8], Digest)> = packed.iter().map(|(bytes, id)| (&bytes[..], id.clone())).collect();
    let (manifest, _) = layout.image(architecture(), &layers);
    let blobs = layout.dir.join("blobs/sha256");
    let read = |name: &str| fs::read(blobs.join(name)).unwrap();
    let parts = listing(&blobs).into_keys().filter(|name| name != manifest.hex()).map(|name| read(&name));
    (parts.collect(), read(manifest.hex()))
}

#[test]
fn pushed_images_are_ready_to_run() {
    let home = home();
    let (parts, manifest) = image(&home);
    let missing = chain(&home.store.accept(&manifest, image::Platforms::Host).unwrap_err());
    assert!(missing.contains("was not pushed"), "{missing}");

    for (number, part) in parts.iter().enumerate() {
        assert_eq!(home.store.find_part(&Digest::of(part)).unwrap(), None);
        let digest = push(&home.store, number as u32, part);
        assert_eq!(home.store.find_part(&digest).unwrap(), Some(part.len() as u64));
    }
    let pushed = home.store.accept(&manifest, image::Platforms::Host).unwrap();
    assert_eq!(pushed.digest, Digest::of(&manifest));
    assert_eq!(home.store.prepare(&pushed.digest).unwrap().layers.len(), 2);
    let size: usize = parts.iter().chain([&manifest]).map(Vec::len).sum();
    assert_eq!(pushed.size_bytes, size as u64);

    // The image is listed without a name, and others can copy it.
    assert_eq!(home.store.unnamed(), std::slice::from_ref(&pushed.digest));
    assert!(parts.iter().all(|part| home.store.part(&Digest::of(part)).unwrap().is_some()));
    assert_eq!(home.store.unused(&BTreeSet::new()), BTreeSet::new(), "the value keeps it");
    let digest = pushed.digest.clone();
    drop(pushed);
    home.store.hold(&digest, "web:1").unwrap();
    home.store.hold(&digest, "web:2").unwrap();
    assert_eq!(home.store.list_unnamed().len(), 2);
    home.store.release(&digest, Some("web:1")).unwrap();
    assert_eq!(home.store.unused(&BTreeSet::new()), BTreeSet::new(), "it was fetched in advance");
    home.store.release(&digest, Some("web:2")).unwrap();
    assert_eq!(home.store.unused(&BTreeSet::new()), BTreeSet::from([Digest::of(&manifest)]));
    assert_eq!(
        home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap().images,
        1
    );
}

#[test]
fn parts_of_stored_images_need_not_be_pushed() {
    let home = home();
    let layout = Layout::simple(home.path("layout"), &[Tar::new().file("a", "text").end()]);
    let loaded = home.store.load_layout(&layout.dir, None).unwrap().remove(0);
    let layer = Digest::of(&Tar::new().file("a", "text").end());
    assert!(home.store.find_part(&layer).unwrap().is_some());

    // The part is kept even if the image is removed before the manifest arrives.
    home.store.remove(&loaded.name).unwrap();
    assert_eq!(
        home.store.collect_garbage(&home.store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap().images,
        1
    );
    assert!(home.store.part(&layer).unwrap().is_none());
    assert!(home.store.find_part(&layer).unwrap().is_some());
}

#[test]
fn interrupted_uploads_are_resumed() {
    let home = home();
    let content = b"the first half and the second half";
    let (digest, upload) = (Digest::of(content), id(1));
    let mut first = home.store.upload(&upload, None).unwrap();
    assert!(matches!(home.store.upload(&upload, None), Err(PushError::InUse)));
    first.write(&content[..14]).unwrap();
    drop(first);
    let wrong = home.store.upload(&upload, Some(3)).unwrap_err();
    assert!(matches!(wrong, PushError::Offset { expected: 3, found: 14 }), "{wrong}");

    // The upload also continues in another process, which has to compute the digest state again.
    let Home { dir, store } = home;
    drop(store);
    let store = Store::open(&dir.path().join("store")).unwrap();
    let mut second = store.upload(&upload, Some(14)).unwrap();
    second.write(&content[14..]).unwrap();
    drop(second);
    assert_eq!(store.upload(&upload, None).unwrap().finish(&digest).unwrap(), content.len() as u64);
    assert_eq!(store.find_part(&digest).unwrap(), Some(content.len() as u64));
}

#[test]
fn content_with_another_digest_is_refused_and_removed() {
    let home = home();
    let mut upload = home.store.upload(&id(1), None).unwrap();
    upload.write(b"damaged").unwrap();
    let refused = upload.finish(&Digest::of(b"whole")).unwrap_err();
    assert!(matches!(refused, PushError::WrongDigest { .. }), "{refused}");
    assert_eq!(home.store.upload(&id(1), None).unwrap().size_bytes(), 0);
    for bad in ["", "1", "../../../../../../../../../etc/ab", &"G".repeat(32)] {
        assert!(bad.parse::<UploadId>().is_err(), "{bad}");
    }
}

#[test]
fn parts_without_an_image_are_removed_after_a_day() {
    let home = home();
    let (old, new) = (push(&home.store, 1, b"old"), push(&home.store, 2, b"new"));
    drop(home.store.upload(&id(3), None).unwrap());
    let yesterday = SystemTime::now() - Duration::from_secs(25 * 60 * 60);
    for name in [old.hex(), &format!("upload-{}", id(3))] {
        let path = home.path("store/pushed").join(name);
        File::options().write(true).open(path).unwrap().set_modified(yesterday).unwrap();
    }
    home.store.remove_old_parts(SystemTime::now()).unwrap();
    assert_eq!(listing(&home.path("store/pushed")).into_keys().collect::<Vec<_>>(), [new.hex()]);
    assert_eq!(home.store.upload(&id(3), None).unwrap().size_bytes(), 0);
}

#[test]
fn the_oldest_unfinished_pushes_of_an_owner_make_room_for_new_ones() {
    let home = home();
    let upload = |owner: &str, number: u32| {
        let budget = image::Budget { owner: owner.to_owned(), bytes: 4 << 20 };
        home.store.upload(&id(number), Some(0)).unwrap().within(Some(budget)).unwrap()
    };
    let part = |owner: &str, number: u8| {
        let (mut upload, content) = (upload(owner, number.into()), vec![number; 3 << 20]);
        upload.write(&content).unwrap();
        upload.finish(&Digest::of(&content)).unwrap();
        Digest::of(&content)
    };
    let parts = [part("blog", 1), part("shop", 2), part("shop", 3)];
    assert_eq!(parts.map(|digest| home.store.find_part(&digest).unwrap().is_some()), [true, false, true]);
    let too_large = upload("shop", 4).write(&vec![0; 6 << 20]);
    assert!(matches!(too_large, Err(PushError::OverBudget)), "{too_large:?}");
}

/// Another store as the origin of an image.
struct Peer<'a>(&'a Store);

impl image::Origin for Peer<'_> {
    fn manifest(&self, digest: &Digest) -> std::io::Result<Vec<u8>> {
        std::io::read_to_string(self.blob(digest, 0)?).map(String::into_bytes)
    }

    fn blob(&self, digest: &Digest, _: u64) -> std::io::Result<Box<dyn std::io::Read + '_>> {
        Ok(Box::new(self.0.part(digest).unwrap().ok_or(std::io::ErrorKind::NotFound)?))
    }
}

/// Creates the layout `source` with an index as buildx writes it. Returns the index, and the layers of this host and of
/// two other platforms.
fn several_platforms(home: &Home) -> (Vec<u8>, [Digest; 3]) {
    let layout = Layout::new(home.path("source"));
    let tars = ["own", "pdp11", "vax"].map(|name| Tar::new().file(name, "text").end());
    let mut entries = Vec::new();
    for (architecture, tar) in [architecture(), "pdp11", "vax"].into_iter().zip(&tars) {
        let (digest, size) = layout.image(architecture, &[(tar, Digest::of(tar))]);
        let platform = serde_json::json!({"os": "linux", "architecture": architecture, "variant": "v1"});
        entries.push(serde_json::json!({"digest": digest, "size": size, "platform": platform}));
    }
    let unknown = serde_json::json!({"os": "unknown", "architecture": "unknown"});
    entries.push(serde_json::json!({"digest": Digest::of(b"attestation"), "size": 11, "platform": unknown}));
    let index = serde_json::json!({"schemaVersion": 2, "manifests": entries}).to_string().into_bytes();
    let name = serde_json::json!({"org.opencontainers.image.ref.name": "app:1"});
    layout.index(&[
        serde_json::json!({"digest": layout.blob(&index), "size": index.len(), "annotations": name})
            .to_string(),
    ]);
    (index, tars.map(|tar| Digest::of(&tar)))
}

#[test]
fn a_pushed_index_keeps_all_platforms_through_copies_and_garbage_collection() {
    let (first, holder, runner) = (home(), home(), home());
    let (index, layers) = several_platforms(&first);
    let blobs = first.path("source/blobs/sha256");
    for (number, name) in (0..).zip(listing(&blobs).into_keys().filter(|name| name != layers[1].hex())) {
        push(&first.store, number, &fs::read(blobs.join(name)).unwrap());
    }
    let incomplete = chain(&first.store.accept(&index, image::Platforms::All).unwrap_err());
    let mut lists = first.store.unnamed().into_iter().flat_map(|one| first.store.lists_of(&one));
    let is_complete = lists.any(|list| first.store.has_all_platforms(&list));
    assert!(incomplete.contains("was not pushed") && !is_complete, "{incomplete}");
    push(&first.store, 99, &fs::read(blobs.join(layers[1].hex())).unwrap());
    let digest = first.store.accept(&index, image::Platforms::All).unwrap().digest;
    // Another build of the same images has other attestations.
    let (old, new) = (Digest::of(b"attestation"), Digest::of(b"of a later build"));
    let rebuilt = String::from_utf8(index).unwrap().replace(old.hex(), new.hex());
    let pushed = first.store.accept(rebuilt.as_bytes(), image::Platforms::All).unwrap();
    assert_eq!((&pushed.digest, pushed.platforms.len(), pushed.layers.len()), (&digest, 3, 3));
    assert_eq!(holder.store.platforms(&digest, &Peer(&first.store)).unwrap().len(), 3);

    holder.store.pull_all_platforms(&digest, &Peer(&first.store)).unwrap();
    runner.store.pull(&digest, &Peer(&holder.store), image::Keep::All).unwrap();
    assert!(runner.store.is_copyable(&digest) && !runner.store.has_all_platforms(&digest));
    let collect = |in_use: &[Digest]| {
        let unused = holder.store.unused(&in_use.iter().cloned().collect());
        holder.store.collect_garbage(&unused, &[].into()).unwrap().images
    };
    assert_eq!(collect(std::slice::from_ref(&digest)), 0);
    assert!(holder.store.has_all_platforms(&digest));
    assert!(holder.store.prepare(&digest).unwrap().layers[0].join("own").exists());
    let runs = |image: &Digest| holder.store.check_processor(&holder.store.prepare(image).unwrap()).is_ok();
    assert_eq!(holder.store.unnamed().iter().filter(|image| runs(image)).count(), 1);
    assert_eq!(collect(&[]), 3);
}

#[test]
fn an_archive_keeps_its_index_unless_a_platform_is_missing() {
    let home = home();
    let (index, layers) = several_platforms(&home);
    let load = || home.store.load_layout_for(&home.path("source"), None, image::Platforms::Present).unwrap();
    let remove =
        |layer: &Digest| fs::remove_file(home.path("source/blobs/sha256").join(layer.hex())).unwrap();
    let platforms = |digest: &Digest| home.store.platforms(digest, &Peer(&home.store)).unwrap();
    assert_eq!(load()[0].digest, Digest::of(&index));
    remove(&layers[0]);
    assert_eq!(image::Platform::list(&platforms(&load()[0].digest)), "linux/pdp11, linux/vax");
    remove(&layers[1]);
    assert_eq!(image::Platform::list(&platforms(&load()[0].digest)), "linux/vax");
}
