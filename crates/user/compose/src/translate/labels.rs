//! Labels and annotations. Those of Traefik become routes instead.

use model::node::is_label_name;

use super::draft::Draft;
use super::field::Field;
use super::{credentials, other_proxies, traefik};

/// Limit of the characters of a label in manifests. Longer values become annotations.
const MAX_LABEL: usize = 253;

pub(super) fn translate<'a>(service: Field<'a>, document: &mut Draft<'a>) {
    let labels = service.map("labels").chain(service.map("deploy.labels")).map(|label| (label, true));
    for (label, is_label) in labels.chain(service.map("annotations").map(|annotation| (annotation, false))) {
        let (key, value) = (label.key, label.text().unwrap_or_default());
        if is_label && traefik::is_label(key) {
            continue;
        }
        if other_proxies::is_caddy_label(key) {
            let help = "write `x-wharf: { routes: [{ host: shop.example.com, port: 8080 }] }`";
            label.warn_at_key(
                format!("`{key}` is left out: wharf's proxy does not read Caddy's labels"),
                help,
            );
        } else if let Some(variable) = credentials::within(label.node).first() {
            label.warn_at_key(
                format!("`{key}` is left out, because viewers could read `{}` in it", variable.name),
                "",
            );
        } else if !is_label_name(key) || key.starts_with("wharf/") {
            label.warn_at_key(format!("`{key}` is left out, because it is no valid name of a label"), "");
        } else {
            let is_short = value.chars().count() <= MAX_LABEL && !value.contains(char::is_control);
            let path = if is_label && is_short { "metadata.labels" } else { "metadata.annotations" };
            document.insert(path, key, value, label);
        }
    }
}
