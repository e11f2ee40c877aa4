//! Whether the kernel supports session affinity. It needs the nf_tables expression `hash`, which a kernel can lack.

use rustix::io::Errno;

use super::{
    Firewall,
    buckets::{BUCKETS, SEED},
    is_unsupported,
    rule::Rule,
    services::{Balanced, Services},
    table::{Family, Table},
};
use crate::{Affinity, netlink::Error};

impl Firewall {
    /// Returns the services without affinity if the kernel does not support it. They then distribute connections
    /// round-robin.
    pub(super) fn with_supported_affinity(&mut self, mut services: Services) -> Result<Services, Error> {
        let has_affinity = |balanced: &Balanced| balanced.affinity == Affinity::ClientAddress;
        if services.values().any(has_affinity) && !self.supports_affinity()? {
            services.values_mut().for_each(|balanced| balanced.affinity = Affinity::None);
        }
        Ok(services)
    }

    /// Whether this kernel can choose a backend by the address of the client. Tries it once.
    pub(crate) fn supports_affinity(&mut self) -> Result<bool, Error> {
        if let Some(known) = self.supports_affinity {
            return Ok(known);
        }
        let is_supported = self.accepts(Rule::new().client_bucket(BUCKETS, SEED))?;
        if !is_supported {
            tracing::warn!(
                "this kernel has no nf_tables expression `hash`: services work, but without session affinity"
            );
        }
        self.supports_affinity = Some(is_supported);
        Ok(is_supported)
    }

    /// Whether the kernel knows all expressions of a rule, which is added and deleted in one transaction.
    fn accepts(&mut self, rule: Rule) -> Result<bool, Error> {
        const CHAIN: &str = "example";
        let names = self.names.clone();
        let mut table = Table::new(&names.table, Family::Ipv4);
        // Another program may have deleted it, and the refusal would look like that of an unknown expression.
        table.create();
        table.chain(CHAIN);
        table.rule(CHAIN, rule);
        table.delete_chain(CHAIN);
        match self.commit(table.batch) {
            Ok(()) => Ok(true),
            Err(error) if is_unsupported(&error) => Ok(false),
            Err(error) if matches!(error.refusal(), Some(Errno::NOENT | Errno::INVAL)) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, net::Ipv4Addr};

    use super::*;
    use crate::{
        Config, NewSandboxes, Subnet,
        firewall::{
            BaseConfig,
            services::{Backend, Service},
        },
        ip::IpVersion,
        namespace::in_new_namespace,
    };

    fn with_firewall(test: impl FnOnce(Firewall) + Send) {
        let run = || {
            let names = Config::new("affinity", Subnet::DOCUMENTATION, "/nonexistent").names().unwrap();
            let base_config = BaseConfig {
                closed_links: Vec::new(),
                subnet: Subnet::DOCUMENTATION,
                former: Vec::new(),
                tunnel_config: None,
                new_sandboxes: NewSandboxes::Open,
            };
            test(Firewall::open(&names, &[IpVersion::V4], base_config, BTreeMap::new()).unwrap());
        };
        in_new_namespace("affinity", run).expect("this test needs root");
    }

    #[test]
    fn an_expression_that_the_kernel_lacks_is_recognized() {
        with_firewall(|mut firewall| {
            assert!(firewall.supports_affinity().unwrap());
            assert!(!firewall.accepts(Rule::new().unknown_expression()).unwrap());
        });
    }

    #[test]
    fn services_are_published_without_affinity_if_the_kernel_lacks_it() {
        let service = Service::Address(IpVersion::V4, Ipv4Addr::new(10, 96, 0, 5));
        let backends = [2, 3].map(|last| Backend { address: [10, 64, 0, last].into(), port: None }).to_vec();
        with_firewall(|mut firewall| {
            for (is_supported, expected) in [(false, Affinity::None), (true, Affinity::ClientAddress)] {
                firewall.supports_affinity = Some(is_supported);
                let balanced = Balanced {
                    backends: backends.clone(),
                    affinity: Affinity::ClientAddress,
                    ..Balanced::default()
                };
                firewall.publish([(service, balanced)].into()).unwrap();
                let applied = firewall.applied.as_ref().unwrap();
                assert_eq!(applied.services[&service].affinity, expected);
            }
        });
    }
}
