//! The lifetime of the stand-ins of one replica (`host/lifecycle/stand_in.rs`).
//!
//! They belong to the replica's worker, which removes them after the last copy, and before a start or a cleanup takes
//! their files.

use std::{collections::BTreeSet, net::Ipv4Addr, time::Duration};

use agent_core::{ContainerId, FileAccess};
use error_chain::chain;
use model::{Assignment, Name};
use tokio::{sync::watch, time::timeout};

use super::Agent;
use crate::{
    event::{FilesRequest, OpenFiles},
    host::{Host, KEPT_ATTEMPT},
};

/// The time for which copies can delay a start or a cleanup.
const COPY_GRACE: Duration = Duration::from_secs(30);

impl Agent {
    pub(super) fn open_files(&mut self, request: FilesRequest) {
        let answer = match self.core.file_access(self.clock.now(), request.replica, &request.container) {
            Ok(FileAccess::Running(id)) => Ok(Some(OpenFiles { id, _stand_in: None })),
            // A stand-in must not overtake the action that keeps the files of the last attempt.
            Ok(FileAccess::StandIn { assignment, address }) if !self.journal.has_entries() => {
                return self.workers.open_stand_in(request, assignment, address);
            }
            Ok(FileAccess::StandIn { .. } | FileAccess::Unsettled) => Ok(None),
            Err(reason) => Err(reason),
        };
        // The receiver may be gone.
        let _ = request.answer.send(answer);
    }
}

#[derive(Debug, Default)]
pub(super) struct StandIns {
    running: BTreeSet<ContainerId>,
    /// Each copy holds a receiver.
    copies: watch::Sender<()>,
}

impl StandIns {
    pub(super) async fn open(
        &mut self,
        host: &Host,
        container: Name,
        assignment: Box<Assignment>,
        address: Ipv4Addr,
    ) -> Result<OpenFiles, String> {
        let id = ContainerId { replica: assignment.replica, container, attempt: KEPT_ATTEMPT };
        if !self.running.contains(&id) {
            let new = id.clone();
            let started = host.blocking(move |host| host.start_stand_in(&new, &assignment, address)).await;
            started.map_err(|panic| chain(&panic))?.map_err(|error| error.reason)?;
            self.running.insert(id.clone());
        }
        Ok(OpenFiles { id, _stand_in: Some(self.copies.subscribe()) })
    }

    /// Completes when there are stand-ins that no copy uses.
    pub(super) async fn unused(&self) {
        match self.running.is_empty() {
            true => std::future::pending().await,
            false => self.copies.closed().await,
        }
    }

    pub(super) async fn close(&mut self, host: &Host) {
        let StandIns { running, copies } = std::mem::take(self);
        let _interrupts_copies = timeout(COPY_GRACE, copies.closed()).await.is_err();
        for id in running {
            if let Err(panic) = host.blocking(move |host| host.remove_stand_in(&id)).await {
                tracing::error!(error = chain(&panic), "cannot remove the container of a copy");
            }
        }
    }
}
