//! A release: the changes of one apply to all its services. Each service records what its last release has replaced.

use std::{collections::BTreeMap, sync::Arc};

use crate::{RevisionNumber, ServiceSpec};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The same for all services of one apply. Later ones have higher numbers.
    pub number: u64,
    /// The previous revision. `None` if the release has created the service.
    pub from: Option<RevisionNumber>,
    pub to: RevisionNumber,
    /// `None` if the release has changed nothing but the template.
    pub replaced: Option<Arc<ReplacedSettings>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplacedSettings {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub spec: ServiceSpec,
}
