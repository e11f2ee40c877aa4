//! The table of all pages.

mod overview;
mod problems;
mod workloads;

mod job;
mod logs;
pub(crate) mod service;

mod audit;
mod backups;
mod configs;
mod events;
mod host_loss;
mod images;
mod nodes;
mod release;
mod releases;
mod routes;
mod volumes;

use axum::Router;
use client::Error;

use crate::{
    page::{Page, page},
    visit::{Visit, not_found},
};

/// All pages. Each request needs a [`crate::session::Session`] as an extension.
pub fn router() -> Router {
    Router::new()
        .route("/", page(overview::show))
        .route("/services", page(workloads::services))
        .route("/jobs", page(workloads::jobs))
        .route("/releases", page(releases::show))
        .route("/releases/{namespace}/{number}", page(release::show))
        .route("/routes", page(routes::show))
        .route("/volumes", page(volumes::show))
        .route("/volumes/{namespace}/{name}", page(backups::show))
        .route("/volumes/{namespace}/{name}/backups", page(backups::list))
        .route("/configs", page(configs::list))
        .route("/configs/{namespace}/{name}", page(configs::show))
        .route("/images", page(images::show))
        .route("/nodes", page(nodes::list))
        .route("/nodes/{name}", page(nodes::show))
        .route("/loss", page(host_loss::show))
        .route("/charts/services/{namespace}/{name}", page(crate::charts::service))
        .route("/charts/nodes/{name}", page(crate::charts::node))
        .route("/events", page(events::show))
        .route("/audit", page(audit::show))
        .merge(service::router())
        .merge(logs::router())
        .merge(crate::actions::router())
        .fallback_service(page(missing))
}

async fn missing(visit: Visit) -> Result<Page, Error> {
    Err(not_found(Error::new(format!("there is no page {}", visit.path))))
}
