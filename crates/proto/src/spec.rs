//! Conversions of service specs and replica templates. Containers are converted in [`crate::container`].

use std::net::IpAddr;

use model::{Name, NodeLoss, PlacementRules, ServiceKey, ServiceSpec};

use crate::{
    error::{DecodeError, Problem, Within},
    field,
    network_policy::{allow_from_from_wire, allow_from_to_wire},
    route, runs, table, v1,
};

field::same_variants! {
    UpdateOrder { StartFirst, StopFirst }
    OnFailure { Rollback, Pause, Continue }
    Protocol { Tcp, Udp }
    RestartWhen { Always, OnFailure, Never, Once }
}

field::same_variants! {
    zero is the default:
    ImagePolicy { Always, Keep }
    SessionAffinity { None, ClientAddress }
    OnDrain { Wait, Move }
    OnPartition { Continue, Stop }
}

table::conversions! {
    ServiceKey as v1::ServiceKey {
        namespace: parsed,
        name: parsed,
    }

    ServiceSpec as v1::ServiceSpec {
        mode: with(|mode| runs::mode_to_wire(mode), |wire| runs::mode_from_wire(wire)?),
        replicas: same,
        update: required,
        placement: with(
            |rules| Some(rules).filter(|rules| !rules.is_empty()).map(Into::into),
            |wire| wire.map(PlacementRules::try_from).transpose().within("placement")?.unwrap_or_default(),
        ),
        node_loss as replace_after_ms: with(
            |policy| policy.replace_after.0,
            |wire| NodeLoss { replace_after: model::Millis(wire) },
        ),
        depends_on: with(
            |names| names.iter().map(Name::to_string).collect(),
            |wire| field::each_parsed(&wire, "depends_on")?,
        ),
        depends_on_start: with(
            |names| names.iter().map(Name::to_string).collect(),
            |wire| field::each_parsed(&wire, "depends_on_start")?,
        ),
        image_policy: value(v1::ImagePolicy),
        allow_from: with(|rules| allow_from_to_wire(rules.as_deref()), |wire| allow_from_from_wire(wire)?),
        on_drain: value(v1::OnDrain),
        session_affinity: value(v1::SessionAffinity),
        dual_stack: same,
        prefer_local: same,
        serve_unready: same,
        routes: list,
        aliases: same,
        image_volumes: value(v1::ImageVolumes),
        networks: with(
            |names| names.iter().map(ToString::to_string).collect(),
            |wire| crate::field::each_parsed(&wire, "networks")?,
        ),
        template: required,
    }

    PlacementRules as v1::PlacementRules {
        nodes: same,
        spread: same,
        one_per: same,
        with: with(
            |names| names.iter().map(Name::to_string).collect(),
            |wire| field::each_parsed(&wire, "with")?,
        ),
        apart_from: with(
            |names| names.iter().map(Name::to_string).collect(),
            |wire| field::each_parsed(&wire, "apart_from")?,
        ),
        reserved: same,
        rebalance: same,
    }

    model::UpdatePolicy as v1::UpdatePolicy {
        max_surge: required,
        max_unavailable: required,
        order: value(v1::UpdateOrder),
        min_ready as min_ready_ms: newtype(model::Millis),
        healthy_deadline as healthy_deadline_ms: newtype(model::Millis),
        progress_deadline as progress_deadline_ms: newtype(model::Millis),
        on_failure: value(v1::OnFailure),
        strategy: with(|strategy| route::strategy_to_wire(strategy), |wire| route::strategy_from_wire(wire)?),
    }
}

impl From<&model::CountOrPercent> for v1::CountOrPercent {
    fn from(amount: &model::CountOrPercent) -> Self {
        use v1::count_or_percent::Amount;
        let amount = match *amount {
            model::CountOrPercent::Count(count) => Amount::Count(count),
            model::CountOrPercent::Percent(percent) => Amount::Percent(percent.into()),
        };
        v1::CountOrPercent { amount: Some(amount) }
    }
}

impl TryFrom<v1::CountOrPercent> for model::CountOrPercent {
    type Error = DecodeError;
    fn try_from(wire: v1::CountOrPercent) -> Result<Self, DecodeError> {
        use v1::count_or_percent::Amount;
        Ok(match field::kind(wire.amount, "amount")? {
            Amount::Count(count) => model::CountOrPercent::Count(count),
            Amount::Percent(percent) => {
                model::CountOrPercent::Percent(field::ranged(percent, 0..=100, "percent")?)
            }
        })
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
        extra_hosts: with(
            |hosts| hosts.iter().map(|(name, at)| (name.clone(), at.to_string())).collect(),
            |wire| wire.into_iter().map(extra_host).collect::<Result<_, _>>()?,
        ),
        dns_servers: with(
            |servers| servers.iter().map(IpAddr::to_string).collect(),
            |wire| wire.into_iter().map(|text| ip_address(text, "dns_servers")).collect::<Result<_, _>>()?,
        ),
        hostname: same,
        sysctls: same,
        host_network: same,
        restart_nonce: same,
    }
}

fn extra_host((name, text): (String, String)) -> Result<(String, model::HostAddress), DecodeError> {
    Ok((name, ip_address(text, "extra_hosts")?))
}

fn ip_address<T: std::str::FromStr>(text: String, field: &'static str) -> Result<T, DecodeError> {
    text.parse().map_err(|_| Problem::Address(text)).within(field)
}

table::conversions! {
    model::Port as v1::Port {
        name: parsed,
        port: with(|port| (*port).into(), |wire| field::port(wire, "port")?),
        protocol: value(v1::Protocol),
        publish: with(
            |port| port.map(u32::from),
            |wire| wire.map(|port| field::port(port, "publish")).transpose()?,
        ),
        count as following: with(
            |count| count.saturating_sub(1).into(),
            |wire| field::port(wire.saturating_add(1), "following")?,
        ),
        address: with(
            |only| only.as_ref().map(IpAddr::to_string),
            |wire| wire.map(|text| ip_address(text, "address")).transpose()?,
        ),
        local: same,
    }

    model::RestartPolicy as v1::RestartPolicy {
        backoff: required,
        when: value(v1::RestartWhen),
    }

    model::Backoff as v1::Backoff {
        base as base_ms: newtype(model::Millis),
        max as max_ms: newtype(model::Millis),
        reset_after as reset_after_ms: newtype(model::Millis),
    }
}
