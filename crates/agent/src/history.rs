//! The task that measures the host and the proxy every ten seconds, for the history in [`crate::host::history`].

mod traffic;

use std::{sync::Arc, time::Duration};

use model::NodeInfo;
use proto::{history::INTERVAL_MS, v1::history_sample::Usage};
use supervision::contain_call;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval},
};

use self::traffic::ProxyCounts;
use crate::{
    connectivity::load_balancer::LoadBalancerConfig,
    event::EventSender,
    host::{Host, Meter},
    state::clock::BootTime,
};

/// Measures and records until the agent ends.
pub(crate) async fn record_periodically(
    host: Host,
    node: NodeInfo,
    balancer: watch::Receiver<LoadBalancerConfig>,
    events: EventSender,
) {
    let size = Usage {
        cpu_limit_millicores: (node.cpu.0 + host.config.reserved_cpu.0) as f32,
        memory_limit_bytes: (node.memory.0 + host.config.reserved_memory.0) as f32,
        ..Usage::default()
    };
    let (mut meter, mut counts, mut previous) = (Meter::default(), ProxyCounts::default(), None);
    let mut ticks = interval(Duration::from_millis(INTERVAL_MS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = crate::proxy::status(&events).await;
        let uptime_ms = BootTime::now().0.0;
        let services = Arc::clone(&balancer.borrow().services);
        let rates = || counts.rates(&status, uptime_ms, |service| services.contains_key(service));
        let traffic = contain_call(rates).unwrap_or_default();
        let used = meter.measure(&host.config.images_dir());
        // The first round only reads the counters.
        let Some(elapsed_ms) = previous.replace(uptime_ms).map(|previous| uptime_ms - previous) else {
            continue;
        };
        let usage = used.map(|used| Usage {
            cpu_millicores: used.cpu.0 as f32,
            memory_bytes: used.memory.0 as f32,
            ..size
        });
        if let Err(error) = host.record_history(uptime_ms, elapsed_ms, usage, traffic).await {
            tracing::warn!(%error, "cannot record the usage of this node");
        }
    }
}
