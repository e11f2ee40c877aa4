//! The problem of a service in which no replica passes the check for the primary.

use model::{Millis, Problem, ProblemKind, Severity};

use super::workloads::Workload;

/// The time that an election may take. Common engines need up to half a minute after the loss of a host.
const FAILOVER: Millis = Millis::from_secs(40);

impl Workload<'_> {
    /// A service without ready replicas has another problem, and a first deploy reports its own failure.
    pub(super) fn missing_primary(&self) -> Option<Problem> {
        let (key, rollout) = (&self.service.key, &self.service.rollout);
        let since = self.view.observed.without_primary_since(key)?;
        let is_first_deploy = rollout.from.is_none() && !rollout.phase.is_over();
        if !self.has_lasted(since, FAILOVER)
            || is_first_deploy
            || !self.replicas().any(|replica| self.may_serve(replica))
        {
            return None;
        }
        let reason = "no ready replica passes the probe `primary`, so connections wait".to_owned();
        let problem = self.problem(ProblemKind::NoPrimary, Severity::Critical, reason);
        Some(Problem { since: Some(since), command: format!("wharf logs {key}"), ..problem })
    }
}
