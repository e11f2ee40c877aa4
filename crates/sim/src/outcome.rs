//! The result of a run.

use std::{collections::BTreeSet, fmt};

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: &'static str,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.detail)
    }
}

#[derive(Clone, Debug)]
pub struct Outcome {
    pub violation: Option<Violation>,
    /// The virtual duration of the run in milliseconds.
    pub virtual_ms: u64,
    /// The hash of all lines of the trace. It is equal for equal plans.
    pub hash: u64,
    /// Empty unless the lines were requested.
    pub trace: Vec<String>,
    /// Those of [`crate::REQUEST_KINDS`] that a server has acknowledged.
    pub accepted: BTreeSet<&'static str>,
    pub exemptions: BTreeSet<crate::Exemption>,
}

impl Outcome {
    pub(crate) fn followed_by(self, next: Outcome) -> Outcome {
        Outcome {
            violation: self.violation.or(next.violation),
            virtual_ms: self.virtual_ms + next.virtual_ms,
            hash: self.hash.rotate_left(1) ^ next.hash,
            trace: [self.trace, next.trace].concat(),
            accepted: &self.accepted | &next.accepted,
            exemptions: &self.exemptions | &next.exemptions,
        }
    }
}
