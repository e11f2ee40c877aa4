//! Certificates from the cluster's local CA, which is created when the first route needs it.

use certificates::{failure::Setback, plan};
use model::{Issuer, IssuerAccount};
use trust::routes::{HostKey, LocalAuthority};

use super::{Context, job::Job};
use crate::clock;

impl Job {
    pub(super) async fn issue_locally(&mut self) -> Result<(), Setback> {
        let authority = self.context.local_authority().await?;
        let key = HostKey::generate().map_err(Setback::interrupted)?;
        let chain = authority.sign(&self.record.host, &key, clock::wall()).map_err(Setback::interrupted)?;
        self.install(chain, key.to_pem()).await
    }
}

impl Context {
    /// Returns the stored CA, after making it valid for exactly the hosts that use it.
    pub(super) async fn local_authority(&self) -> Result<LocalAuthority, Setback> {
        let _only_writer = self.local_account.lock().await;
        let (state, now) = (self.read().await?.state, clock::wall());
        let hosts = plan::local_hosts(&state);
        let stored = state.routing().account(&Issuer::Local);
        let known = stored.map(|stored| LocalAuthority::from_pem(&stored.public, &stored.secret));
        let authority = match known.transpose().map_err(Setback::interrupted)? {
            Some(known) if known.is_current(&hosts, now) => return Ok(known),
            Some(known) => known.recertify(&hosts, now),
            None => LocalAuthority::create(&hosts, now),
        };
        let authority = authority.map_err(Setback::interrupted)?;
        let (public, secret) = authority.to_pem();
        self.put_account(IssuerAccount { issuer: Issuer::Local, public, secret }, stored).await?;
        Ok(authority)
    }
}
