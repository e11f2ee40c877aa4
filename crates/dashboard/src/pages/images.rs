//! The list of the images on the nodes.

use client::{Error, display, text::count};
use maud::{Markup, html};
use model::{Name, ServiceKey, Timestamp};
use proto::v1;

use crate::{
    layout::Section,
    page::Page,
    visit::Visit,
    widgets::{self, text},
};

/// Beyond this number, the nodes of an image are counted instead of named.
const NODES_NAMED: usize = 3;
/// `sha256:` and twelve digits.
const SHORT_DIGEST: usize = 19;

pub async fn show(visit: Visit) -> Result<Page, Error> {
    let images = visit.client().list_images(v1::ListImagesRequest { node: None }).await?.into_inner().images;
    let is_same = |a: &v1::Image, b: &v1::Image| (&a.reference, &a.digest) == (&b.reference, &b.digest);
    let is_selected =
        |same: &&[v1::Image]| visit.finds(&[&same[0].reference, &same[0].digest, &same[0].used_by.join(" ")]);
    let selected: Vec<&[v1::Image]> = images.chunk_by(is_same).filter(is_selected).collect();
    let (shown, pager) = widgets::pager(&visit, &selected);
    let body = html! {
        (widgets::heading("Images", widgets::search(&visit)))
        div.card {
            @if shown.is_empty() {
                (widgets::nothing(&visit, "images", "Nodes pull the images of services. `wharf image push IMAGE` adds one without a registry."))
            } @else {
                (widgets::table(["Image", "Size", "Nodes", "Used by", "Created"], shown.iter().copied().map(row)))
                (pager)
            }
        }
    };
    Ok(Page::new(Section::Images, "Images", body))
}

/// `same` has one item for each node with the image.
fn row(same: &[v1::Image]) -> [Markup; 5] {
    let image = &same[0];
    let nodes: Vec<&str> =
        same.iter().map(|image| image.node_name.as_str()).filter(|name| !name.is_empty()).collect();
    let key = |text: &String| {
        let (namespace, name) = text.split_once('/')?;
        Some(ServiceKey { namespace: Name::new(namespace).ok()?, name: Name::new(name).ok()? })
    };
    [
        html! {
            strong.long { (text(&image.reference)) }
            small.mono title=(text(&image.digest)) {
                (text(image.digest.get(..SHORT_DIGEST).unwrap_or(&image.digest))) " " (text(&image.platforms.join(" ")))
            }
        },
        widgets::or_dash((image.size_bytes > 0).then(|| display::size(image.size_bytes))),
        match nodes.len() {
            0 => widgets::dash(),
            1..=NODES_NAMED => html! { @for node in nodes { (widgets::node_link(node)) " " } },
            many => html! { (count(many as u64, "node")) },
        },
        html! {
            (widgets::service_links(image.used_by.iter().filter_map(key)))
            @if !image.kept_for.is_empty() {
                small { "kept for earlier revisions of " (count(image.kept_for.len() as u64, "service")) }
            }
        },
        widgets::or_dash(
            (image.created_at_unix_ms > 0).then(|| widgets::time(Timestamp(image.created_at_unix_ms))),
        ),
    ]
}
