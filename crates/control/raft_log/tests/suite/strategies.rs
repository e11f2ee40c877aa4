//! Proptest strategies that generate any valid value of all converted types.

mod allowance;
mod commands;
mod observed;
mod oidc;
mod receiver;
mod routing;
mod runs;
mod spec;
mod state;
pub(crate) mod volumes;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    num::NonZeroU32,
};

use model::{
    Bytes, Content, ContentId, Digest, FeatureLevel, MilliCpu, Millis, Name, Namespace, NodeId, PushedImage,
    PushedName, ReplicaId, RevisionNumber, SecretBytes, Slot, Timestamp, ValueSet, ValueSetKey, ValueSetKind,
    Values, Version,
};
use proptest::{
    collection::{btree_map, btree_set},
    prelude::*,
};

pub(crate) use self::{commands::*, observed::*, routing::*, runs::*, spec::*, state::*};

pub(crate) fn name() -> impl Strategy<Value = Name> {
    "[a-z0-9]([a-z0-9-]{0,8}[a-z0-9])?".prop_map(|text| Name::new(&text).unwrap())
}

pub(crate) fn level() -> impl Strategy<Value = FeatureLevel> {
    (1..=u32::MAX).prop_map(FeatureLevel)
}

pub(crate) fn text() -> impl Strategy<Value = String> {
    "\\PC{0,6}"
}

fn map() -> impl Strategy<Value = BTreeMap<String, String>> {
    btree_map(text(), text(), 0..3)
}

/// Every name has at least one digest, because the state removes names without any.
pub(crate) fn image_names() -> impl Strategy<Value = BTreeMap<String, BTreeSet<Digest>>> {
    btree_map(text(), btree_set(digest(), 1..3), 0..3)
}

pub(crate) fn platform() -> impl Strategy<Value = model::Platform> {
    "amd64|arm64|s390x".prop_map(|architecture| model::Platform::linux(&architecture).unwrap())
}

pub(crate) fn platforms() -> impl Strategy<Value = model::Platforms> {
    proptest::collection::vec(platform(), 0..3).prop_map(model::Platforms::from_iter)
}

pub(crate) fn pushed_image() -> impl Strategy<Value = PushedImage> {
    let name = (name(), text(), text());
    let name = name.prop_map(|(namespace, repository, tag)| PushedName { namespace, repository, tag });
    (name, digest(), digest(), any::<u64>(), btree_map(digest(), any::<u64>(), 0..3), time(), platforms())
        .prop_map(|(name, digest, pushed_digest, size_bytes, layers, pushed_at, platforms)| PushedImage {
            inputs: None,
            manifests: layers.keys().cloned().zip(platforms.stored().cloned()).collect(),
            platforms,
            layers,
            name,
            digest,
            pushed_digest,
            size_bytes,
            pushed_at,
        })
}

/// Often returns one of a few keys, so that commands refer to existing sets.
pub(crate) fn set_key() -> impl Strategy<Value = ValueSetKey> {
    (value_set_kind(), key()).prop_map(|(kind, key)| ValueSetKey {
        kind,
        namespace: key.namespace,
        name: key.name,
    })
}

pub(crate) fn value_set_kind() -> impl Strategy<Value = ValueSetKind> {
    prop_oneof![Just(ValueSetKind::Config), Just(ValueSetKind::Secret)]
}

/// Often returns one of a few ids, so that revisions refer to existing contents.
pub(crate) fn content_id() -> impl Strategy<Value = ContentId> {
    prop_oneof![0..4_u64, any::<u64>()].prop_map(ContentId)
}

pub(crate) fn values() -> impl Strategy<Value = Values> {
    btree_map(text(), proptest::collection::vec(any::<u8>(), 0..4).prop_map(SecretBytes::from), 0..3)
}

pub(crate) fn content() -> impl Strategy<Value = Content> {
    (content_id(), set_key(), values(), time()).prop_map(|(id, set, values, created_at)| Content {
        id,
        set,
        values,
        created_at,
    })
}

pub(crate) fn value_set() -> impl Strategy<Value = ValueSet> {
    (set_key(), map(), map(), content_id(), any::<u64>(), time(), time()).prop_map(
        |(key, labels, annotations, content, version, created_at, changed_at)| ValueSet {
            key,
            labels,
            annotations,
            content,
            version: Version(version),
            created_at,
            changed_at,
        },
    )
}

pub(crate) fn namespace() -> impl Strategy<Value = Namespace> {
    (name(), map(), map(), allow_from(), domains(), allowance::allowance(), any::<u64>(), time(), time())
        .prop_map(
            |(name, labels, annotations, allow_from, domains, allowance, version, created_at, changed_at)| {
                Namespace {
                    name,
                    labels,
                    annotations,
                    allow_from,
                    domains,
                    allowance,
                    version: Version(version),
                    created_at,
                    changed_at,
                }
            },
        )
}

fn digest() -> impl Strategy<Value = Digest> {
    "sha256:[0-9a-f]{64}".prop_map(|text| text.parse().unwrap())
}

fn address() -> impl Strategy<Value = Ipv4Addr> {
    any::<u32>().prop_map(Ipv4Addr::from)
}

fn slot() -> impl Strategy<Value = Slot> {
    any::<NonZeroU32>().prop_map(Slot)
}

fn number() -> impl Strategy<Value = RevisionNumber> {
    any::<u64>().prop_map(RevisionNumber)
}

fn replica_id() -> impl Strategy<Value = ReplicaId> {
    any::<u64>().prop_map(ReplicaId)
}

fn node_id() -> impl Strategy<Value = NodeId> {
    any::<u64>().prop_map(NodeId)
}

fn time() -> impl Strategy<Value = Timestamp> {
    any::<u64>().prop_map(Timestamp)
}

fn span() -> impl Strategy<Value = Millis> {
    any::<u64>().prop_map(Millis)
}

fn size() -> impl Strategy<Value = Bytes> {
    any::<u64>().prop_map(Bytes)
}

fn cpu() -> impl Strategy<Value = MilliCpu> {
    any::<u64>().prop_map(MilliCpu)
}
