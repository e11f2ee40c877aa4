//! The view of a release.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Deploy, Time, service::deploy};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    pub release: u64,
    pub status: &'static str,
    pub reason: String,
    pub commit: Option<String>,
    pub atomic: bool,
    pub created_at: Time,
    pub ended_at: Option<Time>,
    pub deploy: Option<Deploy>,
    pub changes: Vec<ReleasedService>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ReleasedService {
    pub service: String,
    pub revision: u64,
    /// The digests by the names of the images.
    pub images: BTreeMap<String, String>,
}

pub fn release(release: &model::Release) -> Release {
    let change = |part: &model::ReleasedService| ReleasedService {
        service: part.key.to_string(),
        revision: part.revision.0,
        images: part.images.iter().map(|(name, digest)| (name.clone(), digest.to_string())).collect(),
    };
    Release {
        release: release.number,
        status: release.state.as_str(),
        reason: release.reason(),
        commit: release.options.commit.as_ref().map(|commit| commit.id.clone()),
        atomic: release.options.atomic.is_some(),
        created_at: Time(release.started_at),
        ended_at: release.is_over().then_some(Time(release.since)),
        deploy: release
            .author
            .clone()
            .map(|author| deploy(&model::Deploy { author, at: release.started_at })),
        changes: release.changes().map(change).collect(),
    }
}
