//! Warns of services whose short names are also domains outside of the cluster.
//!
//! `pkg.dev` is the service `pkg` of the namespace `dev`, and a resolver cannot tell whether a program means that or the
//! public domain. The service wins, because otherwise the owner of the domain would get its connections.

use std::collections::BTreeMap;

use model::{Name, ServiceKey};

/// The top-level domains of the DNS root as of 2023, without `prod`, which is a common namespace and has no public sites.
const PUBLIC: &str = include_str!("top_level_domains.txt");
/// The top-level domains that private networks commonly use.
const PRIVATE: &str = "corp home internal intranet lan local localdomain";

/// Returns a warning for each namespace of these services that is a top-level domain.
pub(super) fn warnings<'a>(services: impl Iterator<Item = &'a ServiceKey>) -> Vec<String> {
    let mut hidden: BTreeMap<&Name, Vec<String>> = BTreeMap::new();
    for ServiceKey { namespace, name } in services {
        let mut domains = PUBLIC.split_whitespace().chain(PRIVATE.split_whitespace());
        if domains.any(|domain| domain == namespace.as_str()) {
            hidden.entry(namespace).or_default().push(format!("{name}.{namespace}"));
        }
    }
    let warning = |(namespace, names): (&Name, Vec<String>)| {
        format!(
            "the namespace `{namespace}` is also a top-level domain, so no replica of the cluster can reach {} outside of it; \
             if one has to, rename the service or the namespace",
            names.join(" or ")
        )
    };
    hidden.into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_namespaces_that_are_top_level_domains_cause_a_warning() {
        let keys = [
            ("dev", "pkg"),
            ("default", "web"),
            ("prod", "web"),
            ("lan", "nas"),
            ("dev", "go"),
            ("devs", "go"),
        ]
        .map(|(namespace, name)| ServiceKey {
            namespace: namespace.parse().unwrap(),
            name: name.parse().unwrap(),
        });
        let [dev, lan] = &warnings(keys.iter())[..] else { panic!("{:#?}", warnings(keys.iter())) };
        assert!(
            dev.contains("reach pkg.dev or go.dev outside") && lan.contains("reach nas.lan outside"),
            "{dev}\n{lan}"
        );
    }
}
