//! Views of volumes and their copies.

use model::VolumeKey;
use serde::Serialize;

use super::{Metadata, Time};
use crate::volumes::{Listing, VolumeView};

/// The optional fields are `None` if the volume has only unknown copies.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub metadata: Metadata,
    pub namespace: String,
    pub name: String,
    pub slot: u32,
    pub node: Option<String>,
    pub directory: Option<String>,
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_by: Vec<String>,
    pub state: String,
    pub created_at: Option<Time>,
    pub earlier_copies: Vec<EarlierCopy>,
    pub unknown_copies: Vec<UnknownCopy>,
    pub backed_up_at: Option<Time>,
    /// When it is deleted with its preview.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}

#[derive(Clone, Debug, Serialize)]
pub struct EarlierCopy {
    pub node: String,
    pub directory: String,
    /// The time after which the copy is removed.
    pub until: Time,
    pub id: String,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UnknownCopy {
    pub node: String,
    pub directory: String,
    pub id: String,
    pub is_complete: bool,
    pub is_newer: bool,
}

pub fn volume(key: &VolumeKey, listing: &Listing) -> Volume {
    let known = listing.volume(key);
    let earlier = known.into_iter().flat_map(|known| {
        known.volume.kept.iter().map(|kept| EarlierCopy {
            node: known.node_name(kept.copy.node),
            directory: key.directory(kept.copy.id),
            until: Time(kept.until),
            id: kept.copy.id.to_string(),
        })
    });
    let unknown = listing.unknown_of(key).map(|unknown| UnknownCopy {
        node: unknown.node.clone(),
        directory: key.directory(unknown.id),
        id: unknown.id.to_string(),
        is_complete: !unknown.is_partial,
        is_newer: unknown.is_newer,
    });
    Volume {
        metadata: Metadata::new(format_args!("{}.{}", key.name, key.slot), &key.namespace),
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        slot: key.slot.get(),
        node: known.map(|known| known.node.clone()),
        directory: known.map(|known| key.directory(known.volume.current.id)),
        service: known.and_then(|known| known.service.clone()),
        shared_by: known.map(|known| known.shared_by.clone()).unwrap_or_default(),
        state: known.map_or_else(|| "unknown".to_owned(), VolumeView::state),
        created_at: known.map(|known| Time(known.volume.created_at)),
        earlier_copies: earlier.collect(),
        unknown_copies: unknown.collect(),
        backed_up_at: known.and_then(|known| known.backed_up_at.map(Time)),
        expires_at: known.and_then(|known| known.expires_at.map(Time)),
    }
}
