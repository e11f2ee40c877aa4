//! Conversions of service specs and replica templates. Containers are converted in [`crate::container`].

use model::{ImagePolicy, NodeLoss, PlacementRules, RestartWhen, ServiceKey, ServiceSpec};

use crate::{
    error::{DecodeError, Problem, Within},
    field,
    network_policy::{allow_from_from_wire, allow_from_to_wire},
    table, v1,
};

table::enums! {
    UpdateOrder { StartFirst, StopFirst }
    OnFailure { Rollback, Pause, Continue }
    Protocol { Tcp, Udp }
}

table::enums! {
    zero is the default:
    SessionAffinity { None, ClientAddress }
    OnDrain { Wait, Move }
    Sleep { Awake, Asleep, Waking }
    RestartUnhealthy { Auto, Always, Never }
    Replication { Off, Partial, Full }
    OnPartition { Continue, Stop }
    Outgoing { All, NamespaceAndOutside, Namespace, None }
}

/// Logs and snapshots store the four policies as two values and a flag.
fn policy_to_wire(policy: ImagePolicy) -> (i32, bool) {
    let known = match policy {
        ImagePolicy::Always | ImagePolicy::Never => v1::ImagePolicy::Always,
        ImagePolicy::Keep | ImagePolicy::Missing => v1::ImagePolicy::Keep,
    };
    (known.into(), policy.takes_last())
}

fn policy_from_wire((number, takes_last): (i32, bool)) -> Result<ImagePolicy, DecodeError> {
    match v1::ImagePolicy::try_from(number)
        .map_err(|_| Problem::UnknownValue(number))
        .within("image_policy")?
    {
        v1::ImagePolicy::Always if takes_last => Ok(ImagePolicy::Never),
        v1::ImagePolicy::Always => Ok(ImagePolicy::Always),
        v1::ImagePolicy::Keep if takes_last => Ok(ImagePolicy::Missing),
        v1::ImagePolicy::Keep => Ok(ImagePolicy::Keep),
    }
}

/// Revisions store and hash `IfListening` as `OnFailure` with a flag.
pub(crate) fn restart_to_wire(when: RestartWhen) -> (i32, bool) {
    let known = match when {
        RestartWhen::Always => v1::RestartWhen::Always,
        RestartWhen::OnFailure | RestartWhen::IfListening => v1::RestartWhen::OnFailure,
        RestartWhen::Never => v1::RestartWhen::Never,
        RestartWhen::Once => v1::RestartWhen::Once,
    };
    (known.into(), when == RestartWhen::IfListening)
}

pub(crate) fn restart_from_wire(
    (number, needs_listener): (i32, bool),
    field: &str,
) -> Result<RestartWhen, DecodeError> {
    match v1::RestartWhen::try_from(number).map_err(|_| Problem::UnknownValue(number)).within(field)? {
        v1::RestartWhen::Unspecified => Err(Problem::Missing).within(field),
        v1::RestartWhen::Always => Ok(RestartWhen::Always),
        v1::RestartWhen::OnFailure if needs_listener => Ok(RestartWhen::IfListening),
        v1::RestartWhen::OnFailure => Ok(RestartWhen::OnFailure),
        v1::RestartWhen::Never => Ok(RestartWhen::Never),
        v1::RestartWhen::Once => Ok(RestartWhen::Once),
    }
}

table::conversions! {
    ServiceKey as v1::ServiceKey {
        namespace: parsed,
        name: parsed,
    }

    ServiceSpec as v1::ServiceSpec {
        mode: oneof,
        replicas: same,
        scale: optional,
        sleep_after as sleep_after_ms: optional_newtype(model::Millis),
        logs: unless_default,
        update: required,
        placement: with(
            |rules| Some(rules).filter(|rules| !rules.is_empty()).map(Into::into),
            |wire| wire.map(PlacementRules::try_from).transpose().within("placement")?.unwrap_or_default(),
        ),
        node_loss as replace_after_ms and recover_after_ms: with(
            |policy| (policy.replace_after.0, policy.recover_after.map(|after| after.0)),
            |(replace, recover)| NodeLoss {
                replace_after: model::Millis(replace),
                recover_after: recover.map(model::Millis),
            },
        ),
        depends_on: each(parsed),
        depends_on_start: each(parsed),
        depends_on_optional: each(parsed),
        check_timing: map(parsed, message),
        image_policy as image_policy and takes_last_image: with(
            |policy| policy_to_wire(*policy),
            |wire| policy_from_wire(wire)?,
        ),
        allow_from: with(|rules| allow_from_to_wire(rules.as_deref()), |wire| allow_from_from_wire(wire)?),
        on_drain: value(v1::OnDrain),
        session_affinity: value(v1::SessionAffinity),
        dual_stack: same,
        prefer_local: same,
        backup: unless_default,
        repairs: unless_default,
        replication: value(v1::Replication),
        serve_unready: same,
        fail_open: same,
        socketcall: same,
        routes: list,
        aliases: same,
        image_volumes: value(v1::ImageVolumes),
        container_files: value(v1::ContainerFiles),
        networks: each(parsed),
        template: shared,
    }

    model::Repairs as v1::Repairs {
        restart: value(v1::RestartUnhealthy),
        avoid: same,
        spread: same,
    }

    PlacementRules as v1::PlacementRules {
        nodes: same,
        spread: same,
        one_per: same,
        with: each(parsed),
        apart_from: each(parsed),
        reserved: same,
        rebalance: same,
    }

    model::UpdatePolicy as v1::UpdatePolicy {
        max_surge: required,
        max_unavailable: required,
        order: value(v1::UpdateOrder),
        runs_alone: same,
        overlaps_with_data: same,
        min_ready as min_ready_ms: newtype(model::Millis),
        watch as watch_ms: newtype(model::Millis),
        healthy_deadline as healthy_deadline_ms: newtype(model::Millis),
        progress_deadline as progress_deadline_ms: newtype(model::Millis),
        on_failure: value(v1::OnFailure),
        await_upgrades: same,
        fail_fast: same,
        allow_downgrade: same,
        forbid_downgrade: same,
        strategy: oneof,
    }
}

table::oneofs! {
    model::CountOrPercent as v1::count_or_percent::Amount, amount of v1::CountOrPercent {
        Count(count: same) => Count,
        Percent(percent: ranged(0..=100)) => Percent in "percent",
    }
}

table::conversions! {
    model::ReplicaTemplate as v1::ReplicaTemplate {
        main: required,
        sidecars: list,
        init: list,
        pre_deploy: list,
        ports: list,
        restart: required,
        stop_grace as stop_grace_ms: newtype(model::Millis),
        on_partition: value(v1::OnPartition),
        dns_search: same,
        extra_hosts: map(same, address),
        dns_servers: each(address),
        hostname: same,
        domain_name: same,
        sysctls: same,
        host_network: same,
        outgoing: value(v1::Outgoing),
        failover: optional,
        restart_nonce: same,
    }
    model::Failover as v1::Failover {
        after as after_ms: newtype(model::Millis),
        max_backup_age as max_backup_age_ms: newtype(model::Millis),
    }
    model::Port as v1::Port {
        name: parsed,
        port: port,
        protocol: value(v1::Protocol),
        publish: optional(port),
        count as following: with(
            |count| count.saturating_sub(1).into(),
            |wire| field::port(wire.saturating_add(1), "following")?,
        ),
        address: optional(address),
        local: same,
    }

    model::RestartPolicy as v1::RestartPolicy {
        backoff: required,
        when as when and needs_listener: with(|when| restart_to_wire(*when), |wire| restart_from_wire(wire, "when")?),
        limit: same,
    }

    model::Backoff as v1::Backoff {
        base as base_ms: newtype(model::Millis),
        max as max_ms: newtype(model::Millis),
        reset_after as reset_after_ms: newtype(model::Millis),
    }
}
