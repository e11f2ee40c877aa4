//! Pulling: the fetched parts, the stored parts, and the state after a failure.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read};
use std::sync::{Condvar, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::{Home, Layout, Tar, architecture, gzip, home, listing};
use error_chain::chain;
use image::{Digest, Keep, Origin, Store};

/// A registry with the blobs of a layout, which records the requests.
struct Registry {
    layout: Layout,
    asked: Mutex<Vec<String>>,
    was_asked: Condvar,
    /// The content that is sent instead of one blob.
    damaged: Mutex<Option<Damaged>>,
}

#[derive(Clone)]
struct Damaged {
    digest: Digest,
    content: Vec<u8>,
    /// The number of requested blobs, including this one, after which the damaged content is sent.
    after: usize,
}

impl Registry {
    fn new(home: &Home) -> Registry {
        let layout = Layout::new(home.path("registry"));
        Registry { layout, asked: Mutex::default(), was_asked: Condvar::new(), damaged: Mutex::default() }
    }

    fn read(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let mut asked = self.asked.lock().unwrap();
        asked.push(digest.to_string());
        self.was_asked.notify_all();
        let damaged = self.damaged.lock().unwrap().clone();
        if let Some(damaged) = damaged.filter(|damaged| damaged.digest == *digest) {
            let _asked = self.was_asked.wait_while(asked, |asked| asked.len() < damaged.after).unwrap();
            return Ok(damaged.content);
        }
        drop(asked);
        fs::read(self.layout.dir.join("blobs/sha256").join(digest.hex()))
    }

    fn asked(&self) -> usize {
        std::mem::take(&mut *self.asked.lock().unwrap()).len()
    }

    /// Returns the digest of an index with an image for this host and one for another platform.
    fn push(&self, layers: &[Vec<u8>]) -> Digest {
        let packed: Vec<(Vec<u8>, Digest)> = layers.iter().map(|tar| (gzip(tar), Digest::of(tar))).collect();
        let layers: Vec<(&[u8], Digest)> =
            packed.iter().map(|(bytes, id)| (&bytes[..], id.clone())).collect();
        let entry = |architecture: &str, (digest, size): (Digest, usize)| {
            format!(
                r#"{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"{digest}","size":{size},
                "platform":{{"os":"linux","architecture":"{architecture}"}}}}"#
            )
        };
        let own = entry(architecture(), self.layout.image(architecture(), &layers));
        let other = entry("s390x", self.layout.image("s390x", &[]));
        let list = format!(
            r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{other},{own}]}}"#
        );
        self.layout.blob(list.as_bytes())
    }
}

impl Origin for Registry {
    fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        self.read(digest)
    }

    fn blob(&self, digest: &Digest, _size_bytes: u64) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(io::Cursor::new(self.read(digest)?)))
    }
}

fn layers(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|number| Tar::new().file(&format!("file-{number}"), "text").end()).collect()
}

#[test]
fn pulled_images_do_not_store_compressed_layers() {
    let home = home();
    let registry = Registry::new(&home);
    let list = registry.push(&layers(7));
    let prepared = home.store.pull(&list, &registry, Keep::Nothing).unwrap();
    assert_eq!(prepared.layers.len(), 7);
    assert_eq!(fs::read_to_string(prepared.layers[0].join("file-6")).unwrap(), "text");
    // The index, the manifest and the configuration for this host, and the layers; the documents are stored.
    assert_eq!(registry.asked(), 10);
    assert_eq!(listing(&home.path("store/blobs/sha256")).len(), 3);
    assert!(home.store.list().unwrap().is_empty(), "it has no name, which would be one of the cluster");

    // The next process finds the image by its digest in the registry, without contacting it.
    drop(prepared);
    let Home { dir, store } = home;
    drop(store);
    let store = Store::open(&dir.path().join("store")).unwrap();
    assert_eq!(store.prepare(&list).unwrap().layers.len(), 7);
    assert_eq!(store.pull(&list, &registry, Keep::Nothing).unwrap().layers.len(), 7);
    assert_eq!(registry.asked(), 0);
    // While the image is in use by that digest, it is kept.
    assert_eq!(
        store
            .collect_garbage(&store.unused(&BTreeSet::from([list.clone()])), &BTreeSet::new())
            .unwrap()
            .images,
        0
    );
    assert_eq!(store.collect_garbage(&store.unused(&BTreeSet::new()), &BTreeSet::new()).unwrap().images, 1);
    assert!(listing(&dir.path().join("store/layers")).is_empty());
}

#[test]
fn after_a_failure_only_the_missing_layers_are_fetched() {
    let home = home();
    let registry = Registry::new(&home);
    let tars = layers(4);
    let list = registry.push(&tars);
    let last = Digest::of(&gzip(&tars[3]));
    let other = gzip(&Tar::new().file("file-3", "other").end());
    let cut = gzip(&tars[3])[..40].to_vec();
    // At the first failure, the other layers are already being fetched: three documents and four layers. Then only one
    // layer is missing.
    for (content, after, expected) in [(other, 7, "its content has digest"), (cut, 1, "cannot unpack layer")]
    {
        registry.asked();
        *registry.damaged.lock().unwrap() = Some(Damaged { digest: last.clone(), content, after });
        let error = chain(&home.store.pull(&list, &registry, Keep::Nothing).unwrap_err());
        assert!(error.contains(expected), "{error}");
        assert!(listing(&home.path("store/tmp")).is_empty(), "a temporary file was left");
    }
    registry.asked();
    *registry.damaged.lock().unwrap() = None;
    assert_eq!(home.store.pull(&list, &registry, Keep::Nothing).unwrap().layers.len(), 4);
    assert_eq!(registry.asked(), 1);
}

#[test]
fn a_busy_origin_fails_no_other_pull_of_the_same_layer() {
    /// An origin that refuses one layer.
    struct Busy<'a> {
        registry: &'a Registry,
        layer: Digest,
        refuses: mpsc::SyncSender<()>,
    }
    impl Origin for Busy<'_> {
        fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
            self.registry.manifest(digest)
        }

        fn blob(&self, digest: &Digest, size_bytes: u64) -> io::Result<Box<dyn Read + '_>> {
            if *digest != self.layer {
                return self.registry.blob(digest, size_bytes);
            }
            // The first message starts the other pull, and the second one waits until that pull needs the layer.
            (0..2).for_each(|_| self.refuses.send(()).unwrap());
            Err(io::Error::other("busy"))
        }
    }

    let home = home();
    let (registry, tars) = (Registry::new(&home), layers(2));
    let (base, derived) = (registry.push(&tars[..1]), registry.push(&tars));
    let (refuses, refusing) = mpsc::sync_channel(0);
    let busy = Busy { registry: &registry, layer: Digest::of(&gzip(&tars[0])), refuses };
    thread::scope(|scope| {
        let refused = scope.spawn(|| home.store.pull(&base, &busy, Keep::All));
        refusing.recv().unwrap();
        let other = scope.spawn(|| home.store.pull(&derived, &registry, Keep::All));
        // Layers are fetched in parallel, so the pull waits for the common layer when its own is stored.
        let (own, deadline) = (Digest::of(&gzip(&tars[1])), Instant::now() + Duration::from_secs(120));
        while home.store.part(&own).unwrap().is_none() && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
        refusing.recv().unwrap();
        assert!(chain(&refused.join().unwrap().unwrap_err()).ends_with("busy"));
        assert_eq!(other.join().unwrap().unwrap().layers.len(), 2);
    });
}

#[test]
fn copied_images_can_be_copied_again() {
    /// A node that has an image, as seen by another node.
    struct Node<'a>(&'a Store);
    impl Origin for Node<'_> {
        fn manifest(&self, digest: &Digest) -> io::Result<Vec<u8>> {
            let mut bytes = Vec::new();
            self.blob(digest, 0)?.read_to_end(&mut bytes)?;
            Ok(bytes)
        }

        fn blob(&self, digest: &Digest, _size_bytes: u64) -> io::Result<Box<dyn Read + '_>> {
            let part = self.0.part(digest).map_err(io::Error::other)?;
            Ok(Box::new(part.ok_or(io::ErrorKind::NotFound)?))
        }
    }

    let (first, second, third) = (home(), home(), home());
    let registry = Registry::new(&first);
    let tars = layers(4);
    let list = registry.push(&tars);
    let last = Digest::of(&gzip(&tars[3]));
    let content = gzip(&Tar::new().file("file-3", "other").end());
    *registry.damaged.lock().unwrap() = Some(Damaged { digest: last, content, after: 1 });
    let error = chain(&first.store.pull(&list, &registry, Keep::All).unwrap_err());
    assert!(error.contains("its content has digest"), "{error}");
    assert!(listing(&first.path("store/tmp")).is_empty(), "a temporary file was left");
    *registry.damaged.lock().unwrap() = None;
    let digest = first.store.pull(&list, &registry, Keep::All).unwrap().digest.clone();

    // Revisions refer to an image from a registry by its index, which a collection keeps.
    first.store.collect_garbage(&BTreeSet::new(), &BTreeSet::new()).unwrap();
    assert!(first.store.is_copyable(&list));
    assert_eq!(home().store.pull(&list, &Node(&first.store), Keep::Fetched).unwrap().digest, digest);

    assert_eq!(second.store.pull(&digest, &Node(&first.store), Keep::All).unwrap().layers.len(), 4);
    assert_eq!(listing(&second.path("store/blobs/sha256")).len(), 6);
    let copied = third.store.pull(&digest, &Node(&second.store), Keep::All).unwrap();
    let files = |layer: &std::path::PathBuf| listing(layer).len();
    assert_eq!(copied.layers.iter().map(files).sum::<usize>(), 4);
    // Without stored compressed layers, an image cannot be copied from.
    let pulled = home();
    pulled.store.pull(&list, &registry, Keep::Nothing).unwrap();
    let error = chain(&home().store.pull(&digest, &Node(&pulled.store), Keep::All).unwrap_err());
    assert!(error.contains("cannot fetch layer"), "{error}");

    // The same applies after the compressed layers were removed. The image still runs, and can be copied from again
    // after it was copied to the node.
    let store = &second.store;
    assert_eq!(store.stored_twice(Duration::from_secs(3_600)), BTreeSet::new(), "others may still want it");
    let twice = store.stored_twice(Duration::ZERO);
    assert_eq!(twice, BTreeSet::from([digest.clone()]));
    let copied = store.prepare(&digest).unwrap();
    assert_eq!(store.collect_garbage(&BTreeSet::new(), &twice).unwrap().blobs, 4);
    assert_eq!(store.prepare(&digest).unwrap().layers, copied.layers);
    assert!(!store.is_copyable(&digest) && store.stored_twice(Duration::ZERO).is_empty());
    store.pull(&digest, &Node(&first.store), Keep::All).unwrap();
    assert!(store.is_copyable(&digest));
}

#[test]
fn documents_with_a_wrong_digest_are_refused() {
    let home = home();
    let registry = Registry::new(&home);
    let list = registry.push(&layers(1));
    let content = br#"{"schemaVersion":2,"manifests":[]}"#.to_vec();
    *registry.damaged.lock().unwrap() = Some(Damaged { digest: list.clone(), content, after: 1 });
    let error = chain(&home.store.pull(&list, &registry, Keep::Nothing).unwrap_err());
    assert!(error.contains("where") && error.contains(&list.to_string()), "{error}");
    let foreign = registry.layout.image("s390x", &[]).0;
    let error = chain(&home.store.pull(&foreign, &registry, Keep::Nothing).unwrap_err());
    assert!(error.contains("linux/s390x"), "{error}");
    assert!(listing(&home.path("store/blobs/sha256")).is_empty(), "a document was kept");
}

#[test]
fn unpacked_layers_are_only_fetched_again_to_keep_all() {
    let home = home();
    let registry = Registry::new(&home);
    let (old, new) = (registry.push(&layers(3)), registry.push(&layers(4)));
    home.store.pull(&old, &registry, Keep::Nothing).unwrap();
    registry.asked();
    home.store.pull(&new, &registry, Keep::Fetched).unwrap();
    assert_eq!((registry.asked(), home.store.is_copyable(&new)), (3 + 1, false));
    home.store.pull(&new, &registry, Keep::All).unwrap();
    assert_eq!((registry.asked(), home.store.is_copyable(&new)), (3, true));
}

#[test]
#[cfg(target_arch = "x86_64")]
fn the_lowest_amd64_level_is_selected_and_compared_with_the_processor() {
    // No processor has the levels above 4.
    for (variants, selected, runs) in [(["v4", "v2", "v3"], "v2", true), (["v9", "v10", "v8"], "v8", false)] {
        let home = home();
        let registry = Registry::new(&home);
        let entry = |variant: &str| {
            let tar = Tar::new().file("variant", variant).end();
            let (digest, size) = registry.layout.image("amd64", &[(&tar[..], Digest::of(&tar))]);
            let platform = format!(r#"{{"os":"linux","architecture":"amd64","variant":"{variant}"}}"#);
            format!(r#"{{"digest":"{digest}","size":{size},"platform":{platform}}}"#)
        };
        let list = format!(r#"{{"schemaVersion":2,"manifests":[{}]}}"#, variants.map(entry).join(","));
        let pulled =
            home.store.pull(&registry.layout.blob(list.as_bytes()), &registry, Keep::Nothing).unwrap();
        assert_eq!(fs::read_to_string(pulled.layers[0].join("variant")).unwrap(), selected);
        match home.store.check_processor(&pulled) {
            Ok(()) => assert!(runs),
            Err(error) => assert!(!runs && error.to_string().contains("built for amd64/v8"), "{error}"),
        }
    }
}
