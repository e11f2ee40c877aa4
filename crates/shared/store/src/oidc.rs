//! The rules for the login of CI jobs, their issuers, and the access tokens that jobs got by them.
//!
//! - An issuer is stored exactly as long as it has a rule.
//! - An access token with a job has the name of its rule, and is removed when that rule is removed or replaced.

use std::sync::Arc;

use imbl::OrdMap;
use model::{AccessToken, Name, OidcIssuer, OidcRule, Timestamp, TokenId};

use crate::{Rejected, State, TrustChange};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Oidc {
    pub(crate) rules: OrdMap<Name, Arc<OidcRule>>,
    /// By URL.
    pub(crate) issuers: OrdMap<String, Arc<OidcIssuer>>,
}

impl Oidc {
    /// Iterates in the order of the names.
    pub fn rules(&self) -> impl Iterator<Item = &Arc<OidcRule>> {
        self.rules.values()
    }

    pub fn rule(&self, name: &Name) -> Option<&Arc<OidcRule>> {
        self.rules.get(name)
    }

    pub fn issuers(&self) -> impl Iterator<Item = &Arc<OidcIssuer>> {
        self.issuers.values()
    }

    pub fn issuer(&self, url: &str) -> Option<&Arc<OidcIssuer>> {
        self.issuers.get(url)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OidcChange {
    /// Adds or replaces a rule. Another `ca` than the stored one replaces it, and discards the keys of the issuer.
    PutRule {
        rule: OidcRule,
        ca: Option<String>,
    },
    RemoveRule {
        name: Name,
    },
    /// Stores the keys of an issuer. Ignored if the issuer was removed or got another CA during the fetch.
    PutKeys {
        issuer: OidcIssuer,
    },
    /// Adds the token of a job, or `extends` its lifetime. Rejected if its rule has changed since the ID token was
    /// checked, or if the token to extend was revoked.
    LogIn {
        token: AccessToken,
        rule_created_at: Timestamp,
        extends: bool,
    },
    /// Removes the tokens of jobs that have expired at this time of day.
    Prune {
        at: Timestamp,
    },
}

impl State {
    pub fn oidc(&self) -> &Oidc {
        &self.oidc
    }

    /// Iterates over the access tokens that jobs got by a rule, including expired ones.
    pub fn logins<'a>(&'a self, rule: &'a Name) -> impl Iterator<Item = &'a Arc<AccessToken>> {
        self.access_tokens().filter(move |token| token.job.is_some() && token.name == *rule)
    }

    pub(crate) fn change_oidc(&mut self, change: OidcChange) -> Result<(), Rejected> {
        match change {
            OidcChange::PutRule { rule, ca } => {
                let url = rule.issuer.clone();
                if self.oidc.issuer(&url).is_none_or(|known| ca.is_some() && known.ca != ca) {
                    self.oidc.issuers.insert(url.clone(), Arc::new(OidcIssuer { url, ca, keys: None }));
                }
                if self.oidc.rule(&rule.name).is_none_or(|known| **known != rule) {
                    self.set_rule(&rule.name.clone(), Some(rule));
                }
            }
            OidcChange::RemoveRule { name } => self.set_rule(&name, None),
            OidcChange::PutKeys { issuer } => {
                if self.oidc.issuer(&issuer.url).is_some_and(|known| known.ca == issuer.ca) {
                    self.oidc.issuers.insert(issuer.url.clone(), Arc::new(issuer));
                }
            }
            OidcChange::LogIn { token, rule_created_at, extends } => {
                let has_rule =
                    self.oidc.rule(&token.name).is_some_and(|rule| rule.created_at == rule_created_at);
                if !has_rule || self.access_token(token.id).is_some() != extends {
                    return Err(Rejected::LoginChanged);
                }
                self.change_trust(TrustChange::PutAccessToken { token })?;
            }
            OidcChange::Prune { at } => {
                self.remove_logins(|token| token.expires_at.is_some_and(|end| end <= at));
            }
        }
        Ok(())
    }

    fn set_rule(&mut self, name: &Name, rule: Option<OidcRule>) {
        self.remove_logins(|token| token.name == *name);
        let previous = match rule {
            Some(rule) => self.oidc.rules.insert(name.clone(), Arc::new(rule)),
            None => self.oidc.rules.remove(name),
        };
        if let Some(previous) = previous
            && self.oidc.rules().all(|rule| rule.issuer != previous.issuer)
        {
            self.oidc.issuers.remove(&previous.issuer);
        }
    }

    fn remove_logins(&mut self, is_over: impl Fn(&AccessToken) -> bool) {
        let over = self.access_tokens().filter(|token| token.job.is_some() && is_over(token));
        for id in over.map(|token| token.id).collect::<Vec<TokenId>>() {
            self.access_tokens.remove(&id);
        }
    }
}
