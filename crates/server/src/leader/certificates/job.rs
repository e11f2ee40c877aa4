//! One task for one host: reads its record, does the work, and stores each result.

use std::{sync::Arc, time::Duration};

use certificates::{
    failure::{self, Addresses, Setback},
    plan::{self, Memory, Task},
};
use error_chain::chain;
use manager::{Request, View};
use model::{
    Certificate, ContentId, HostName, Issued, Issuer, IssuerAccount, OrderFailure, ProxySettings, SecretText,
};
use store::{RoutingChange, State};
use tokio::{
    net::lookup_host,
    time::{sleep, timeout},
};

use super::Context;
use crate::clock;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed read or write. There may be no quorum, or no free space on the disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Job {
    pub(super) context: Context,
    pub(super) settings: Arc<ProxySettings>,
    /// The record of the host for the wanted issuer. [`Job::save`] stores it.
    pub(super) record: Certificate,
    pub(super) memory: Memory,
    /// The record as it was last read or written.
    stored: Option<Certificate>,
}

impl Context {
    /// Returns a linearizable view, if this server still leads.
    pub(super) async fn read(&self) -> Result<View, Setback> {
        self.event_loop.read().await.ok().filter(|view| view.is_leader).ok_or(Setback::Superseded)
    }

    /// Stores a change as long as `is_current` holds. Failed writes are repeated, because a lost order or account would
    /// have to be requested again.
    async fn write(&self, change: RoutingChange, is_current: impl Fn(&State) -> bool) -> Result<(), Setback> {
        let mut is_logged = false;
        while is_current(&self.read().await?.state) {
            match self.event_loop.request(Request::Routing(change.clone())).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) if !is_logged => {
                    tracing::warn!(
                        error = chain(&error),
                        "a certificate cannot be stored; the server tries again"
                    );
                    is_logged = true;
                }
                Ok(Err(_)) => {}
                Err(_) => break,
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(Setback::Superseded)
    }

    /// Stores an account, unless another leader has replaced `previous` meanwhile.
    pub(super) async fn put_account(
        &self,
        account: IssuerAccount,
        previous: Option<&Arc<IssuerAccount>>,
    ) -> Result<(), Setback> {
        let is_current = |state: &State| {
            let found = state.routing().account(&account.issuer);
            found == previous || found.is_some_and(|found| **found == account)
        };
        self.write(RoutingChange::PutAccount(account.clone()), is_current).await
    }
}

impl Job {
    /// Executes the task if it is still due, and returns the new memory of the host.
    pub(super) async fn run(context: Context, host: HostName, task: Task, memory: Memory) -> Memory {
        match Job::try_run(context, host, task, memory).await {
            Ok(memory) => memory,
            Err(_) => {
                sleep(RETRY_PAUSE).await;
                memory
            }
        }
    }

    async fn try_run(
        context: Context,
        host: HostName,
        task: Task,
        memory: Memory,
    ) -> Result<Memory, Setback> {
        let state = context.read().await?.state;
        let stored = state.routing().certificate(&host).map(|stored| Certificate::clone(stored));
        // The local CA stops covering a host that has given up its certificate.
        let issued = stored.as_ref().and_then(|stored| stored.issued.as_ref());
        let was_local = issued.is_some_and(|issued| issued.issuer == Issuer::Local);
        let Some(issuer) = plan::issuer_of(&state, &host) else {
            if task == Task::Remove && stored.is_some() {
                let is_unused = |state: &State| plan::issuer_of(state, &host).is_none();
                context.write(RoutingChange::RemoveCertificate(host.clone()), is_unused).await?;
                if was_local {
                    context.local_authority().await?;
                }
            }
            return Ok(memory);
        };
        let now = clock::wall();
        let planned = plan::next(&host, &issuer, stored.as_ref(), memory, now);
        if !planned.is_some_and(|(at, planned)| at <= now && planned == task) {
            return Ok(memory);
        }
        let record = match stored.clone() {
            Some(stored) if stored.issuer == issuer => stored,
            other => {
                let issued = other.and_then(|other| other.issued);
                Certificate { host, issuer, issued, order: None, failure: None }
            }
        };
        let (settings, memory) =
            (state.routing().settings().clone(), Memory { wants_retry: false, ..memory });
        drop(state);
        let mut job = Job { context, settings, record, memory, stored };
        let result = match task {
            Task::IssueLocally => job.issue_locally().await,
            Task::Hurry => job.hurry().await,
            Task::Order => job.order().await,
            Task::LookUp => job.look_up().await,
            Task::CheckRenewal => job.check_renewal().await,
            Task::Remove => Ok(()),
        };
        if let Err(setback) = result {
            job.record_failure(setback).await?;
        } else if was_local && task == Task::Order {
            job.context.local_authority().await?;
        }
        Ok(job.memory)
    }

    pub(super) async fn save(&mut self) -> Result<(), Setback> {
        if self.stored.as_ref() == Some(&self.record) {
            return Ok(());
        }
        // A write that reported an error may have been committed.
        let is_current = |state: &State| {
            let found = state.routing().certificate(&self.record.host).map(Arc::as_ref);
            found == self.stored.as_ref() || found == Some(&self.record)
        };
        self.context.write(RoutingChange::PutCertificate(self.record.clone()), is_current).await?;
        self.stored = Some(self.record.clone());
        Ok(())
    }

    /// Checks a new certificate, and stores it in place of the previous one.
    pub(super) async fn install(&mut self, chain: String, key: SecretText) -> Result<(), Setback> {
        let validity = trust::routes::inspect(chain.as_bytes(), key.0.as_bytes(), &self.record.host)
            .map_err(|error| Setback::Refused(format!("the CA sent an unusable certificate: {error}")))?;
        let content = ContentId(crate::random().map_err(Setback::interrupted)?);
        let now = clock::wall();
        if validity.not_after < now {
            return Err(Setback::Refused(
                "the CA sent an expired certificate; check the leader's clock".into(),
            ));
        }
        // A CA that calls every certificate due must not cause a stream of orders.
        let check_renewal_at = if self.issued().is_some() { now + plan::HOUR } else { now };
        self.memory = Memory { check_renewal_at, ..Memory::default() };
        self.record.issued = Some(Issued {
            content,
            issuer: self.record.issuer.clone(),
            chain,
            key,
            not_before: validity.not_before,
            not_after: validity.not_after,
            renew_at: plan::renewal_by_lifetime(validity, content.0, now),
        });
        (self.record.order, self.record.failure) = (None, None);
        self.save().await?;
        let expires = model::schedule::utc(validity.not_after);
        tracing::info!(host = %self.record.host, expires, "a certificate was issued");
        Ok(())
    }

    /// Returns the host's certificate, if it is from the wanted issuer.
    pub(super) fn issued(&self) -> Option<&Issued> {
        self.record.issued.as_ref().filter(|issued| issued.issuer == self.record.issuer)
    }

    pub(super) fn failed_orders(&self) -> u32 {
        self.record.failure.as_ref().map_or(0, |failure| failure.count)
    }

    async fn record_failure(&mut self, setback: Setback) -> Result<(), Setback> {
        let OrderFailure { reason, retry_at, .. } =
            failure::record(&mut self.record, &mut self.memory, setback, clock::wall())?;
        let (host, retry) = (&self.record.host, model::schedule::utc(retry_at));
        match self.record.issuer {
            Issuer::Local => tracing::warn!(%host, reason, retry, "the local CA issued no certificate"),
            Issuer::Acme(_) => tracing::warn!(%host, reason, retry, "the order of a certificate failed"),
        }
        self.save().await
    }

    async fn hurry(&mut self) -> Result<(), Setback> {
        if let Some(failure) = &mut self.record.failure {
            failure.retry_at = plan::earliest_retry(failure).min(failure.retry_at);
        }
        self.save().await
    }

    async fn look_up(&mut self) -> Result<(), Setback> {
        let addresses = resolve(&self.record.host).await;
        let Some(failure) = &self.record.failure else { return Ok(()) };
        let now = clock::wall();
        self.memory.look_up_at = now + plan::pause_between_lookups(failure, now);
        if failure::have_changed(&failure.cause, &addresses) { self.hurry().await } else { Ok(()) }
    }
}

/// Asks the resolver of this host. The result is empty after any error.
pub(super) async fn resolve(host: &HostName) -> Addresses {
    // RFC 6761, section 6.4: such names do not exist, and resolvers need not be asked.
    if host.is_within("invalid") {
        return Addresses::new();
    }
    // The final dot excludes search domains.
    match timeout(LOOKUP_TIMEOUT, lookup_host((format!("{host}."), 0))).await {
        Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
        Ok(Err(_)) | Err(_) => Addresses::new(),
    }
}
