//! Scripts change images with `docker pull`, `docker build` or `docker load`, and expect the next `up` to use them.
//!
//! The cluster does not see that. The images of a laptop must not replace those that CI has pushed, so it is only reported.

use std::collections::BTreeSet;

use client::{
    Client,
    query::{self, StatusQuery},
    text::shell_word,
};
use model::{ImageRef, Name, PulledImage, Timestamp};
use serde::Deserialize;

use crate::{exit::Failure, local_docker::ask_docker, output::warn_of};

/// An item of `docker image inspect`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LocalImage {
    repo_tags: Vec<String>,
    repo_digests: Vec<String>,
    created: String,
}

/// Warns if Docker on this host has another image than the services under one of these names.
pub async fn warn_of_others(
    client: &mut Client,
    namespace: &Name,
    names: &BTreeSet<String>,
) -> Result<(), Failure> {
    let Some(local) = inspect(names).await.filter(|local| !local.is_empty()) else { return Ok(()) };
    let services = query::status(client, StatusQuery::namespace(namespace)).await?.services;
    let mut warnings = BTreeSet::new();
    for found in &services {
        for image in found.service.spec.template.images() {
            let with_it =
                found.revisions.iter().filter(|revision| revision.template.images().any(|own| own == image));
            let Some(since) = with_it.map(|revision| revision.created_at).min() else { continue };
            warnings.extend(local.iter().filter_map(|local| local.warning(image, since, namespace)));
        }
    }
    warn_of(&Vec::from_iter(warnings));
    Ok(())
}

/// Returns `None` without a working engine. Docker also prints the images that it has if it lacks others.
async fn inspect(names: &BTreeSet<String>) -> Option<Vec<LocalImage>> {
    names.first()?;
    let args = ["image", "inspect", "--"].into_iter().chain(names.iter().map(String::as_str));
    serde_json::from_slice(&ask_docker(&Vec::from_iter(args)).await?).ok()
}

impl LocalImage {
    /// A pushed image has another digest than in Docker, so only its age shows a difference.
    fn warning(&self, deployed: &ImageRef, deployed_at: Timestamp, namespace: &Name) -> Option<String> {
        let name = &deployed.reference;
        self.repo_tags.iter().find(|tag| PulledImage::normal_name(tag) == PulledImage::normal_name(name))?;
        let digest = deployed.digest.as_ref()?.to_string();
        let differs = match deployed.from_registry {
            true => !self.repo_digests.iter().any(|own| own.ends_with(&digest)),
            false => {
                self.created.parse::<jiff::Timestamp>().ok()?.as_millisecond() > deployed_at.0.cast_signed()
            }
        };
        let advice = match deployed.from_registry && !self.repo_digests.is_empty() {
            true => "`wharf compose pull` gets the newest one".to_owned(),
            false => format!("`wharf image push {} -n {namespace}` sends it", shell_word(name)),
        };
        differs.then(|| {
            format!(
                "Docker on this host has another image {name} than the cluster; {advice} for the next `up`"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_images_that_were_pulled_or_built_beside_the_cluster() {
        let [same, other] = [1, 2].map(|byte| model::Digest::of_hash([byte; 32]));
        for (name, from_registry, pulled, deployed_at, advice) in [
            ("app", true, Some(&same), 0, None),
            ("app", true, Some(&other), 0, Some("wharf compose pull")),
            ("app:2", true, Some(&other), 0, None),
            ("app", true, None, 0, Some("wharf image push app -n shop")),
            ("app", false, None, 4_000, Some("wharf image push app -n shop")),
            ("app", false, None, 6_000, None),
        ] {
            let local = LocalImage {
                repo_tags: vec!["app:latest".to_owned()],
                repo_digests: Vec::from_iter(pulled.map(|digest| format!("app@{digest}"))),
                created: "1970-01-01T01:00:05.1+01:00".to_owned(),
            };
            let image = ImageRef { digest: Some(same.clone()), from_registry, ..ImageRef::named(name) };
            let warning = local.warning(&image, Timestamp(deployed_at), &"shop".parse().expect("a name"));
            assert_eq!(warning.as_ref().and_then(|text| text.split('`').nth(1)), advice);
        }
    }
}
