//! The placement rule for amd64, in clusters whose servers know no platforms.
//!
//! Many Compose files have `platform: linux/amd64`. Older servers would find no node with its label, although all their
//! nodes have that platform.

use model::{Declaration, FeatureLevel, Node, PlacementRules, Platform};

use crate::{Client, Error, levels::server_level};

pub(super) async fn omit_for_older_servers(
    client: &mut Client,
    declarations: &mut [Declaration],
) -> Result<(), Error> {
    let services = declarations.iter_mut().filter_map(Declaration::as_service_mut);
    let with_rule: Vec<_> =
        services.map(|service| &mut service.spec.placement).filter(|rules| has_rule(rules)).collect();
    if with_rule.is_empty() {
        return Ok(());
    }
    if server_level(client).await? < FeatureLevel::PLATFORMS {
        for rules in with_rule {
            rules.nodes.remove(Node::ARCH_LABEL);
        }
    }
    Ok(())
}

/// Adds the rule to the answer of a server, which omits it while the cluster has older servers.
pub(super) fn restore_omitted(declared: &PlacementRules, resolved: &mut PlacementRules) {
    if has_rule(declared) {
        resolved.nodes.insert(Node::ARCH_LABEL.to_owned(), Platform::default().architecture().to_owned());
    }
}

fn has_rule(rules: &PlacementRules) -> bool {
    rules.nodes.get(Node::ARCH_LABEL).is_some_and(|value| value == Platform::default().architecture())
}
