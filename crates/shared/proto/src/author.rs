//! Conversions of the authors of deploys.

use model::{Author, Deploy, JobIdentity, Timestamp};

use crate::{table, v1};

table::conversions! {
    Deploy as v1::Deploy {
        author: required,
        at as at_unix_ms: newtype(Timestamp),
    }

    Author as v1::Author {
        name: same,
        job: optional,
        is_ci: same,
        commit: same,
    }

    JobIdentity as v1::JobIdentity {
        issuer: same,
        repository: same,
        commit: same,
        job: same,
    }
}
