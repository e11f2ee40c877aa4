//! Nodes that cannot run a revision whatever resources they have: an image does not exist for their platform, they
//! lack it and cannot copy it from another node, or they could not prepare a replica of the revision a short time ago.

use std::collections::{BTreeMap, BTreeSet};

use model::{Digest, NodeId, Platform, RevisionNumber, ServiceKey};
use store::{NodeReport, Observations, State, image_copy_address, image_sources_for};

/// The reason why a node cannot take a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ineligible {
    /// The processor or the kernel of the node does not suit the revision: [`State::host_obstacle`].
    OtherPlatform { obstacle: String },
    /// The node lacks an image of the revision, and cannot copy it from another node.
    NoImage,
    /// The node could not prepare a replica of the revision a short time ago.
    Refused { reason: String },
}

/// Returns the nodes that cannot run a revision of a service.
pub(crate) fn ineligible(
    state: &State,
    observed: &Observations,
    service: &ServiceKey,
    revision: RevisionNumber,
) -> BTreeMap<NodeId, Ineligible> {
    let template = state.revision(service, revision).map(|revision| &revision.template);
    let all = template.into_iter().flat_map(|template| template.images());
    // Nodes pull images from registries themselves.
    let loaded = all.filter(|image| !image.from_registry);
    let images: Vec<&Digest> = loaded.filter_map(|image| image.digest.as_ref()).collect();
    let platforms: BTreeSet<&Platform> = state.nodes().map(|node| &node.info.platform).collect();
    let wanted = platforms.iter().flat_map(|platform| images.iter().map(|image| (Some(*platform), *image)));
    let copied: BTreeSet<(Option<&Platform>, &Digest)> = wanted
        .filter(|(platform, image)| {
            platform
                .is_some_and(|platform| image_sources_for(state, observed, image, platform).next().is_some())
        })
        .collect();
    let lacks_image = |(node, report): &(&NodeId, &NodeReport)| {
        // An agent that does not report all its images may have the image.
        let Some(present) = &report.digests else { return false };
        let can_copy = image_copy_address(state, **node, report).is_some();
        let platform = state.platform_of(**node);
        !images
            .iter()
            .all(|image| present.contains(*image) || can_copy && copied.contains(&(platform, *image)))
    };
    let without_image = observed.nodes().filter(lacks_image).map(|(node, _)| (*node, Ineligible::NoImage));
    let refused = state.service(service).into_iter().flat_map(|it| observed.refusals().of(it, revision));
    let refused =
        refused.map(|(node, refusal)| (node, Ineligible::Refused { reason: refusal.reason.clone() }));
    let of_other_platform = state.nodes().filter_map(|node| {
        let obstacle = state.host_obstacle(&node.info, service, revision)?;
        Some((node.info.id, Ineligible::OtherPlatform { obstacle }))
    });
    // Each reason replaces those before it, which it most likely caused.
    refused.chain(without_image).chain(of_other_platform).collect()
}
