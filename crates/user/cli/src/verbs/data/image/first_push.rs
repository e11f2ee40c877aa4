//! Lets Docker's classic store compress a large image after a deploy instead of before it.
//!
//! The first push to [`changes`] takes half a minute for 300 MB, and later ones are immediate. So the first edit of such an
//! image is exported as a whole, and is pushed when it serves.

use std::sync::Arc;

use client::Client;
use model::PushedName;

use super::{
    builder::{Builder, BuiltImage},
    changes::{self, StoreKind},
    exported,
    store::Store,
};
use crate::{output::eprint, signals};

pub struct FirstPush {
    pub(super) builder: Builder,
    pub(super) image: BuiltImage,
    /// The name in the builder, and that in the cluster.
    pub(super) names: (String, PushedName),
}

/// Runs the pushes until Ctrl-C or SIGTERM. A failed one is not repeated here: the builder may be on another machine.
pub async fn run_all(client: &Client, pushes: Vec<FirstPush>) {
    let all = async {
        for FirstPush { builder, image, names: (local, name) } in &pushes {
            eprint(&format!(
                "note: Docker compresses {local}, so that later deploys are faster; Ctrl-C skips that\n"
            ));
            let store = Arc::new(Store::create("wharf-build-").ok()?);
            let kind = (*builder, StoreKind::Classic);
            Box::pin(changes::export(kind, image, &store, client.images(), name)).await;
            exported::note_push(local);
        }
        Some(())
    };
    if !pushes.is_empty() {
        let _ = signals::with_cleanup(all).await;
    }
}
