//! Executes [`agent_core::Action::RunHooks`].

use std::time::Duration;

use agent_core::{ActionError, ContainerId, Event};
use error_chain::chain;
use model::{Hook, HookKind};
use proto::v1::{ExecSettings, exec_settings::Lifetime};
use supervision::contain;
use tokio::time::{sleep, timeout};

use super::exec::{self, Command};
use crate::{
    event::{EventSender, LoopEvent},
    host::Host,
};

/// Keeps a hanging command from blocking drains and rollouts. `postStart` has the deadlines of its rollout instead.
const PRE_STOP_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A hook may end the program of its container, and is then killed with it. That is no failure, so the core has to
/// learn of the exit first.
const EXIT_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn run(host: Host, id: ContainerId, kind: HookKind, hooks: Vec<Hook>, events: EventSender) {
    let limit = match kind {
        HookKind::PostStart => Duration::MAX,
        HookKind::PreStop => PRE_STOP_TIMEOUT,
    };
    let result = match timeout(limit, contain(run_all(&host, &id, hooks))).await {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => Err(format!("failed: {}", chain(&panic))),
        Err(_) => Err(format!("did not end within {} s", limit.as_secs())),
    };
    if result.is_err() {
        sleep(EXIT_DELAY).await;
    }
    // Fails only while the agent ends.
    let _ = events.send(LoopEvent::Core(Event::HooksEnded { id, kind, result }));
}

async fn run_all(host: &Host, id: &ContainerId, hooks: Vec<Hook>) -> Result<(), String> {
    for (number, hook) in (1..).zip(hooks) {
        let ran = run_one(host, id, hook).await;
        ran.map_err(|error| format!("command {number} failed: {}", error.reason))?;
    }
    Ok(())
}

async fn run_one(host: &Host, id: &ContainerId, hook: Hook) -> Result<(), ActionError> {
    let Hook { command: argv, user, working_dir, env } = hook;
    let sandbox =
        host.sandbox(id.replica).ok_or_else(|| ActionError::of_node("the replica is not loaded"))?;
    let values = &sandbox.container(&id.container).map_err(ActionError::of_replica)?.command_values;
    let env = Vec::from_iter(env.iter().map(|(name, value)| format!("{name}={value}")));
    let env = values.insert(&env).map_err(|error| ActionError::of_replica(error.to_string()))?;
    let mut settings = ExecSettings { env, user, working_dir, ..ExecSettings::default() };
    // Hooks often start a daemon.
    settings.set_lifetime(Lifetime::Container);
    exec::succeed(host, id, Command { argv, has_values: true, settings, term: None }).await
}
