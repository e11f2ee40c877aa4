//! Conversions of the names of images, and of pushed and pulled images.

use std::collections::BTreeSet;

use model::{Digest, PulledImage, PushedImage, PushedName, Timestamp};

use crate::{error::DecodeError, field, table, v1};

impl From<(&String, &BTreeSet<Digest>)> for v1::ImageName {
    fn from((name, digests): (&String, &BTreeSet<Digest>)) -> Self {
        v1::ImageName { name: name.clone(), digests: digests.iter().map(Digest::to_string).collect() }
    }
}

impl TryFrom<v1::ImageName> for (String, BTreeSet<Digest>) {
    type Error = DecodeError;
    fn try_from(wire: v1::ImageName) -> Result<Self, DecodeError> {
        let digests = wire.digests.iter().map(|digest| field::parsed(digest, "digests"));
        Ok((wire.name, digests.collect::<Result<_, _>>()?))
    }
}

table::conversions! {
    PushedName as v1::PushedName {
        namespace: parsed,
        repository: same,
        tag: same,
    }

    PulledImage as v1::PulledImage {
        namespace: parsed,
        name: same,
        source: same,
        digest: parsed,
        pulled_at as pulled_at_unix_ms: newtype(Timestamp),
    }

    PushedImage as v1::PushedImage {
        name: required,
        digest: parsed,
        pushed_digest: parsed,
        manifests: map(parsed, parsed),
        platforms: with(
            |platforms| platforms.stored().map(ToString::to_string).collect(),
            |wire| crate::field::each_parsed(&wire, "platforms")?.into_iter().collect(),
        ),
        size_bytes: same,
        layers: map(parsed, same),
        inputs: optional(parsed),
        pushed_at as pushed_at_unix_ms: newtype(Timestamp),
    }
}
