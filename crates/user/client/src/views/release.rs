//! The view of a release.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Deploy, Time, service::deploy};
use crate::{releases, status::ClusterStatus};

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    pub release: u64,
    pub status: &'static str,
    pub reason: String,
    pub commit: Option<String>,
    /// The first line of the commit's message.
    pub subject: Option<String>,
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
        status: release.status(),
        reason: release.reason(),
        commit: release.options.commit.as_ref().map(|commit| commit.id.clone()),
        subject: release
            .options
            .commit
            .as_ref()
            .map(|commit| commit.subject.clone())
            .filter(|it| !it.is_empty()),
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

/// A release with the result of each of its services, also of the unchanged ones.
#[derive(Clone, Debug, Serialize)]
pub struct ReleaseStatus {
    #[serde(flatten)]
    pub release: Release,
    pub services: Vec<ServiceResult>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ServiceResult {
    pub service: String,
    pub revision: u64,
    pub result: &'static str,
    /// Empty unless the service has failed.
    pub reason: String,
}

pub fn release_status(stored: &model::Release, status: &ClusterStatus) -> ReleaseStatus {
    let result = |part: &model::ReleasedService| ServiceResult {
        service: part.key.to_string(),
        revision: part.revision.0,
        result: releases::result(stored, part, status),
        reason: part.failure.as_ref().map(|failure| failure.reason.clone()).unwrap_or_default(),
    };
    ReleaseStatus { release: release(stored), services: stored.services.iter().map(result).collect() }
}
