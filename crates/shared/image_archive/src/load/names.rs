//! Selects the images of an archive to load, and their names. Pure.
//!
//! Tools name images in three ways, and one archive can mix them:
//! - completely, such as `busybox:1.36` (containerd, Docker, podman, `skopeo copy ... oci-archive:file:busybox:1.36`);
//! - by a tag alone, such as `1.36` (`skopeo copy ... oci:dir:1.36`, umoci, `docker save` beside the complete name);
//! - not at all. When a tag is pushed to an OCI layout again, skopeo and buildah leave the earlier image there without
//!   a name.
//!
//! Unnamed images are therefore ignored if there are named ones. A requested name (`--name`) is, in this order:
//! 1. the complete name of an image in the archive, which selects it;
//! 2. a repository and the tag of an image, or a word that equals the tag, which also selects it (`oci:dir:busybox`);
//! 3. the repository of all images that only have a tag, if the request has no tag itself;
//! 4. the new name of the only image.

use std::collections::BTreeSet;

use super::LoadError;
use image_name::{ReferenceError, TaggedName};

/// An image of an archive with all its names there.
#[derive(Clone, Debug)]
pub(super) struct Entry<T> {
    pub(super) names: Names,
    /// Identifies an image without a name in messages.
    pub(super) digest: String,
    pub(super) image: T,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Names {
    pub(super) complete: BTreeSet<TaggedName>,
    /// Tags without a repository.
    pub(super) tags: BTreeSet<String>,
    /// The error of the first invalid name.
    pub(super) bad: Option<ReferenceError>,
}

/// A name that the caller gives when loading.
#[derive(Clone, Debug)]
pub(super) struct Request {
    text: String,
    name: TaggedName,
    has_tag: bool,
}

impl Names {
    /// Parses the annotations of an OCI descriptor: containerd's complete name and the OCI name. Empty ones are
    /// ignored.
    pub(super) fn of_annotations(containerd: Option<&str>, oci: Option<&str>) -> Names {
        let tag = oci.filter(|oci| !oci.contains(['/', ':', '@']));
        let Some(complete) = containerd.filter(|name| !name.is_empty()) else {
            return match (tag, oci) {
                (_, None | Some("")) => Names::default(),
                (Some(tag), _) if is_tag(tag) => Names { tags: [tag.to_owned()].into(), ..Names::default() },
                (_, Some(oci)) => Names::complete(oci),
            };
        };
        // An image that was pulled by digest is exported as `repository@digest`, which does not contain its tag.
        let (name, digest) =
            complete.split_once('@').map_or((complete, None), |(name, digest)| (name, Some(digest)));
        match tag.filter(|tag| is_tag(tag)) {
            _ if has_tag(name) => Names::complete(name),
            Some(tag) => Names::complete(&format!("{name}:{tag}")),
            None if digest.is_some() => Names::default(),
            None => Names::complete(name),
        }
    }

    pub(super) fn complete(text: &str) -> Names {
        match text.parse::<TaggedName>() {
            Ok(name) => Names { complete: [name].into(), ..Names::default() },
            Err(error) => Names { bad: Some(error), ..Names::default() },
        }
    }

    pub(super) fn extend(&mut self, other: Names) {
        self.complete.extend(other.complete);
        self.tags.extend(other.tags);
        self.bad = self.bad.take().or(other.bad);
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Names::default()
    }

    /// Returns the names that `--name` accepts for the image.
    fn choices(&self) -> impl Iterator<Item = String> {
        let complete = self.complete.iter().map(TaggedName::to_string);
        complete.chain(self.tags.iter().map(|tag| format!("REPOSITORY:{tag}")))
    }
}

impl Request {
    pub(super) fn parse(text: &str) -> Result<Request, ReferenceError> {
        Ok(Request { text: text.to_owned(), name: text.parse()?, has_tag: has_tag(text) })
    }
}

/// Returns the images to load with their final names, at least one each.
///
/// `repository` completes tags if the caller requests no name.
pub(super) fn select<T>(
    mut entries: Vec<Entry<T>>,
    request: Option<&Request>,
    repository: Option<&str>,
) -> Result<Vec<(BTreeSet<TaggedName>, T)>, LoadError> {
    if entries.iter().any(|entry| !entry.names.is_empty()) {
        entries.retain(|entry| !entry.names.is_empty());
    }
    if let [first, _, ..] = entries.as_slice()
        && first.names.is_empty()
    {
        return Err(LoadError::SeveralUnnamed {
            digests: entries.into_iter().map(|entry| entry.digest).collect(),
        });
    }
    match request {
        _ if entries.is_empty() => Err(LoadError::Empty),
        Some(request) => requested(entries, request),
        None => own_names(entries, repository),
    }
}

fn own_names<T>(
    entries: Vec<Entry<T>>,
    repository: Option<&str>,
) -> Result<Vec<(BTreeSet<TaggedName>, T)>, LoadError> {
    let tags: BTreeSet<&String> = entries.iter().flat_map(|entry| &entry.names.tags).collect();
    let tags: Vec<String> = tags.into_iter().cloned().collect();
    let named = entries.into_iter().map(|Entry { mut names, image, .. }| {
        if let Some(repository) = repository {
            names.complete.extend(complete(repository, &names.tags)?);
        }
        match names.bad {
            Some(bad) => Err(bad.into()),
            None if !names.complete.is_empty() => Ok((names.complete, image)),
            None if !names.tags.is_empty() => Err(LoadError::TagsAlone { tags: tags.clone() }),
            None => Err(LoadError::Unnamed),
        }
    });
    named.collect()
}

fn requested<T>(
    mut entries: Vec<Entry<T>>,
    request: &Request,
) -> Result<Vec<(BTreeSet<TaggedName>, T)>, LoadError> {
    let tag = if request.has_tag { request.name.tag() } else { &request.text };
    let called = entries.iter().position(|entry| entry.names.complete.contains(&request.name));
    let tagged = || entries.iter().position(|entry| entry.names.tags.contains(tag));
    let only_tagged = |entry: &Entry<T>| entry.names.complete.is_empty() && !entry.names.tags.is_empty();
    let only = (entries.len() == 1).then_some(0);
    if called.is_none() && !request.has_tag && is_version(tag) && tagged().is_some() {
        return Err(LoadError::TagsAlone { tags: vec![tag.to_owned()] });
    }
    let chosen = match called.or_else(tagged) {
        Some(chosen) => Some(chosen),
        None if !request.has_tag && entries.iter().any(only_tagged) => {
            let repository = request.name.repository();
            let tagged = entries.into_iter().filter(only_tagged);
            return tagged.map(|entry| Ok((complete(repository, &entry.names.tags)?, entry.image))).collect();
        }
        None => only,
    };
    let Some(chosen) = chosen else {
        let choices = entries.iter().flat_map(|entry| entry.names.choices()).collect();
        return Err(LoadError::NoSuchName { name: request.name.clone(), images: entries.len(), choices });
    };
    Ok(vec![(BTreeSet::from([request.name.clone()]), entries.swap_remove(chosen).image)])
}

fn complete(repository: &str, tags: &BTreeSet<String>) -> Result<BTreeSet<TaggedName>, ReferenceError> {
    tags.iter().map(|tag| format!("{repository}:{tag}").parse()).collect()
}

/// Whether a text is certainly meant as a tag: `1.36:latest` would not be a sensible image name.
fn is_version(text: &str) -> bool {
    text == "latest"
        || text.strip_prefix('v').unwrap_or(text).starts_with(|first: char| first.is_ascii_digit())
}

/// Whether a name has a tag. A colon before the last slash belongs to a port.
fn has_tag(name: &str) -> bool {
    name.rsplit('/').next().is_some_and(|last| last.contains(':'))
}

fn is_tag(text: &str) -> bool {
    !text.contains(['/', ':', '@']) && format!("x:{text}").parse::<TaggedName>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns an archive with one image per word: `-` is an unnamed image, any other word its OCI name.
    fn archive(words: &str) -> Vec<Entry<usize>> {
        let entry = |(image, word): (usize, &str)| Entry {
            names: Names::of_annotations(None, Some(word).filter(|word| *word != "-")),
            digest: format!("sha256:{image}"),
            image,
        };
        words.split_whitespace().enumerate().map(entry).collect()
    }

    fn shown(archive: Vec<Entry<usize>>, request: Option<&str>, repository: Option<&str>) -> String {
        let request = request.map(|text| Request::parse(text).unwrap());
        match select(archive, request.as_ref(), repository) {
            Ok(found) => {
                let names = found.iter().map(|(names, image)| {
                    let names: Vec<_> = names.iter().map(TaggedName::to_string).collect();
                    format!("{image}={}", names.join(","))
                });
                names.collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn selects_images_by_names_and_tags() {
        for (words, request, expected) in [
            ("app:1", None, "0=app:1"),
            ("app:1", Some("other"), "0=other:latest"),
            ("app:1 db:2", None, "0=app:1 1=db:2"),
            ("app:1 db:2", Some("db:2"), "1=db:2"),
            ("app:1 app:latest", Some("docker.io/library/app"), "1=app:latest"),
            (
                "app:1 db:2",
                Some("db:3"),
                "no image in the archive is called db:3; it has 2 images: app:1, db:2. Give one of these names, or none to \
                 load all",
            ),
            ("- app:1 -", None, "1=app:1"),
            ("- app:1 -", Some("other:2"), "1=other:2"),
            ("-", None, "the image has no name in the archive; give it one with --name"),
            ("-", Some("app"), "0=app:latest"),
            (
                "- -",
                None,
                "the archive has several images, but no names for them (sha256:0, sha256:1); copy the one that you need into \
                 an archive of its own",
            ),
            (
                "- -",
                Some("app"),
                "the archive has several images, but no names for them (sha256:0, sha256:1); copy the one that you need into \
                 an archive of its own",
            ),
            (
                "1.36",
                None,
                "the archive has only the tag \"1.36\" for the image and no repository; give it a name, such as --name \
                 REPOSITORY:1.36",
            ),
            (
                "1.36 latest app:1",
                None,
                "the archive has only the tags 1.36, latest for its images and no repository; load them with --name \
                 REPOSITORY, or one with --name REPOSITORY:1.36",
            ),
            ("1.36", Some("busybox"), "0=busybox:1.36"),
            ("1.36", Some("busybox:2"), "0=busybox:2"),
            ("v1.0.0-RC1", Some("team/app"), "0=team/app:v1.0.0-RC1"),
            ("busybox", Some("busybox"), "0=busybox:latest"),
            (
                "1.36",
                Some("1.36"),
                "the archive has only the tag \"1.36\" for the image and no repository; give it a name, such as --name \
                 REPOSITORY:1.36",
            ),
            ("1.35 1.36", Some("busybox"), "0=busybox:1.35 1=busybox:1.36"),
            ("1.35 1.36", Some("busybox:1.36"), "1=busybox:1.36"),
            ("1.35 1.36 app:1", Some("busybox"), "0=busybox:1.35 1=busybox:1.36"),
            (
                "1.35 1.36 app:1",
                Some("busybox:7"),
                "no image in the archive is called busybox:7; it has 3 images: REPOSITORY:1.35, REPOSITORY:1.36, app:1. Give \
                 one of these names, or none to load all",
            ),
            (
                "Team/App:1",
                None,
                "image name \"Team/App:1\" has capital letters in its repository; repositories are lower-case",
            ),
            ("Team/App:1", Some("app"), "0=app:latest"),
            ("", Some("app"), "the archive has no image in it"),
        ] {
            assert_eq!(shown(archive(words), request, None), expected, "{words:?} {request:?}");
        }
        assert_eq!(shown(archive("1.35 - 1.36"), None, Some("folder")), "0=folder:1.35 2=folder:1.36");
        assert_eq!(shown(archive("app:1 2"), None, Some("folder")), "0=app:1 1=folder:2");
    }

    #[test]
    fn completes_the_names_of_containerd_with_the_oci_tag() {
        let digest = format!("docker.io/library/busybox@{}", image_name::Digest::of(b""));
        for (containerd, oci, expected) in [
            ("docker.io/library/busybox:1.36", "1.36", "busybox:1.36"),
            ("docker.io/library/busybox", "1.36", "busybox:1.36"),
            ("localhost:5000/app", "", "localhost:5000/app:latest"),
            ("localhost:5000/app", "localhost:5000/app:7", "localhost:5000/app:latest"),
            (&digest, "1.36", "busybox:1.36"),
            (&digest, "", ""),
            ("", "", ""),
        ] {
            let names = Names::of_annotations(Some(containerd), Some(oci));
            let complete: Vec<_> = names.complete.iter().map(TaggedName::to_string).collect();
            assert_eq!((complete.join(" ").as_str(), names.bad), (expected, None), "{containerd} {oci}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn selected_images_have_names_and_requests_decide_them(
            words in "((-|app:1|db:2|x/y|latest|1\\\\.36|[A-Za-z0-9./:@+-]{1,8}) ){0,5}",
            request in proptest::option::of("(app|db|x/y)(:(1|2|latest))?"),
            repository in proptest::option::of("folder"),
        ) {
            let entries = archive(&words);
            let parsed = request.as_deref().map(|text| Request::parse(text).unwrap());
            let called = |entry: &Entry<usize>| parsed.as_ref().is_some_and(|p| entry.names.complete.contains(&p.name));
            let expected = entries.iter().find(|entry| called(entry)).map(|entry| entry.image);
            if let Ok(found) = select(entries, parsed.as_ref(), repository.as_deref()) {
                prop_assert!(!found.is_empty() && found.iter().all(|(names, _)| !names.is_empty()));
                if let Some(request) = &parsed {
                    let all = found.iter().flat_map(|(names, _)| names);
                    prop_assert!(all.clone().all(|name| name.repository() == request.name.repository()));
                    prop_assert!(!request.has_tag || all.eq([&request.name]));
                }
                if let Some(expected) = expected {
                    prop_assert_eq!(found[0].1, expected);
                }
            } else {
                prop_assert_eq!(expected, None);
            }
        }
    }
}
