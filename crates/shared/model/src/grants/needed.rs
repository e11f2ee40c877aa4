//! Decides for each field of a service whether it needs a grant.
//!
//! A field needs one if it costs the replica its user namespace or its own user ids, or if it affects the host or other
//! namespaces. All patterns name every field and every variant, so that a new one does not compile without a decision.
//! Do not add `..` or a wildcard. A decision about an image, such as its user, belongs to the node.
//!
//! Runs, `preDeploy` and `wharf run` use a part of the template, so they need nothing else.

mod container;

use super::{Grant, Grants};
use crate::{
    AllowRule, Backoff, Guards, HostAddress, JobSpec, Mode, NodeLoss, PlacementRules, Port, PreDeploy,
    ReplicaTemplate, RestartPolicy, Route, ServiceSpec, UpdatePolicy, is_link_local,
};

/// A field of a manifest, with the grant that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NeededGrant {
    /// The path in the manifest, such as `spec.sidecars[0].mounts[1].hostPath`.
    pub field: String,
    /// The key of Compose files that sets the field, if it has another name.
    pub compose_key: Option<&'static str>,
    pub grant: Grant,
}

/// Network parameters that affect only the sockets of the replica, in all supported kernels. Others can make it a
/// router, load modules, or turn out to be global.
const OWN_NETWORK_SYSCTLS: [&str; 20] = [
    "net.core.somaxconn",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_max_syn_backlog",
    "net.ipv4.tcp_retries2",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_syn_retries",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_tw_reuse",
    "net.ipv4.tcp_wmem",
    "net.ipv6.conf.all.disable_ipv6",
    "net.ipv6.conf.default.disable_ipv6",
    "net.ipv6.conf.lo.disable_ipv6",
];

impl ServiceSpec {
    /// Returns the fields that the role `ci` can set only with a grant.
    pub fn needed_grants(&self) -> Vec<NeededGrant> {
        let ServiceSpec {
            mode,
            replicas: _, // The limits of the namespace bound all amounts.
            scale: _,    // Its command runs like a probe.
            sleep_after: _,
            logs: _, // The settings of the namespace limit them.
            update,
            placement,
            node_loss: NodeLoss { replace_after: _, recover_after: _ },
            depends_on: _, // Here and in `placement`, names are those of the own namespace.
            depends_on_start: _,
            depends_on_optional: _,
            check_timing: _,
            repairs: _,
            replication: _,
            image_policy: _,
            image_volumes: _,
            container_files: _,
            allow_from,
            on_drain: _, // The deadline of a drain overrides it.
            session_affinity: _,
            dual_stack: _,
            prefer_local: _,
            backup: _,
            serve_unready: _,
            fail_open: _,
            socketcall: _, // It is ignored without `Grant::Privileged`.
            routes,
            aliases: _,  // Only the own namespace sees them.
            networks: _, // A service joins only those in `Grants::networks`.
            template,
        } = self;
        let PlacementRules {
            nodes: _,
            spread: _,
            one_per: _,
            with: _,
            apart_from: _,
            reserved,
            rebalance: _,
        } = placement;
        without_grants(mode, update, allow_from.as_deref().unwrap_or_default(), routes);
        let mut needs = Needs(template.needed_grants());
        if let Some(purpose) = reserved {
            needs.add("spec.placement.reserved".to_owned(), None, Grant::ReservedNodes(purpose.clone()));
        }
        for (i, _) in routes.iter().enumerate().filter(|(_, route)| route.ask.is_some()) {
            needs.add(format!("spec.routes[{i}].hosts"), None, Grant::CustomerDomains);
        }
        needs.0
    }
}

/// Lists the settings that need no grant at all.
fn without_grants(mode: &Mode, update: &UpdatePolicy, rules: &[AllowRule], routes: &[Route]) {
    let (Mode::Replicated
    | Mode::Global
    | Mode::Job(JobSpec {
        trigger: _,
        completions: _,
        parallelism: _,
        retries: _,
        retry_unknown: _,
        timeout: _,
        overlap: _,
        follow_secrets: _,
        follow_dependencies: _,
    })) = mode;
    let UpdatePolicy {
        max_surge: _,
        max_unavailable: _,
        order: _,
        runs_alone: _,
        overlaps_with_data: _,
        min_ready: _,
        watch: _,
        healthy_deadline: _,
        progress_deadline: _,
        on_failure: _,
        await_upgrades: _,
        fail_fast: _,
        allow_downgrade: _,
        forbid_downgrade: _,
        strategy: _,
    } = update;
    for AllowRule { from: _, ports: _ } in rules {}
    for route in routes {
        let Route {
            host: _, // The `domains` of all namespaces bound it.
            path: _,
            port: _,
            protocol: _,
            strip_prefix: _,
            redirect: _,
            headers: _,
            guards,
            max_body: _,
            timeouts: _,
            sticky_cookie: _,
            compress: _,
            tls: _,
            access_log: _,
            public: _,
            max_errors: _,
            error_pages: _,
            ask: _, // See the caller.
            backend_tls: _,
            rule: _,
            priority: _,
            precedes_paths: _,
            image_port: _,
            rewrites: _,
            request_headers: _,
            pass_authorization: _,
        } = route;
        let Guards {
            closed: _,
            allow_from: _,
            basic_auth: _,
            user_header: _,
            forward_auth: _, // The `allowFrom` of the other service bounds it.
            rate_limit: _,
        } = guards;
    }
}

impl ReplicaTemplate {
    /// Returns the part of [`ServiceSpec::needed_grants`] that belongs to a revision.
    pub fn needed_grants(&self) -> Vec<NeededGrant> {
        let ReplicaTemplate {
            main,
            sidecars,
            init,
            pre_deploy,
            ports,
            dns_search: _,
            extra_hosts,
            dns_servers,
            hostname: _,
            domain_name: _,
            sysctls,
            host_network,
            outgoing: _,
            restart: RestartPolicy { when: _, limit: _, backoff: Backoff { base: _, max: _, reset_after: _ } },
            stop_grace: _,
            on_partition: _,
            failover: _,
            restart_nonce: _,
        } = self;
        for PreDeploy { command: _, keep_entrypoint: _, timeout: _ } in pre_deploy {}
        for HostAddress::Fixed(_) | HostAddress::Gateway in extra_hosts.values() {}
        let mut needs = Needs(Vec::new());
        let sidecars = sidecars.iter().enumerate().map(|(i, one)| (format!("spec.sidecars[{i}]"), one));
        let init = init.iter().enumerate().map(|(i, one)| (format!("spec.initContainers[{i}]"), one));
        for (at, container) in [("spec".to_owned(), main)].into_iter().chain(sidecars).chain(init) {
            needs.container(&at, container, self);
        }
        for (i, port) in ports.iter().enumerate() {
            let Port { name: _, port: _, protocol: _, publish: _, count: _, address: _, local: _ } = port;
            if let Some(all) = port.published().filter(|all| *all.start() < Grants::FIRST_FREE_PORT) {
                let low = *all.start()..=(*all.end()).min(Grants::FIRST_FREE_PORT - 1);
                needs.add(format!("spec.ports[{i}].publish"), Some("ports"), Grant::Ports(low));
            }
        }
        // The resolver of the node sends these queries, so the rules for the packets of replicas do not apply.
        if dns_servers.iter().any(|address| is_link_local(*address)) {
            needs.add("spec.dnsServers".to_owned(), Some("dns"), Grant::LinkLocal);
        }
        // Manifests allow no others than those of the replica's network and IPC namespaces.
        let of_network = sysctls.keys().filter(|name| name.starts_with("net."));
        for name in of_network.filter(|name| !OWN_NETWORK_SYSCTLS.contains(&name.as_str())) {
            needs.add(format!("spec.sysctls.{name}"), None, Grant::Capability("NET_ADMIN".to_owned()));
        }
        if *host_network {
            needs.add("spec.hostNetwork".to_owned(), Some("network_mode"), Grant::HostNetwork);
        }
        needs.0
    }
}

struct Needs(Vec<NeededGrant>);

impl Needs {
    fn add(&mut self, field: String, compose_key: Option<&'static str>, grant: Grant) {
        self.0.push(NeededGrant { field, compose_key, grant });
    }
}
