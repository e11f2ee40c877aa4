//! The rules by which CI jobs log in with OpenID Connect ID tokens. The crate `oidc` verifies and matches the tokens.

use std::collections::BTreeMap;

use crate::{Millis, Name, RoleBinding, Timestamp};

/// Gives a role to the CI jobs whose ID tokens have certain claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcRule {
    /// Also the name of the access tokens that jobs get by this rule.
    pub name: Name,
    /// The URL in the claim `iss`.
    pub issuer: String,
    /// The required claim `aud`. `None` means the locator of the cluster.
    pub audience: Option<String>,
    /// Each of these claims must match one of its patterns, in which `*` stands for any text.
    pub claims: BTreeMap<String, Vec<String>>,
    pub binding: RoleBinding,
    /// The time for which an access token is valid after a login.
    pub lifetime: Millis,
    /// Distinguishes the rule from earlier ones with its name.
    pub created_at: Timestamp,
}

/// An issuer that has rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcIssuer {
    pub url: String,
    /// CA certificates in PEM that are trusted for its HTTPS server, beside those of the system.
    pub ca: Option<String>,
    /// `None` before the first successful fetch.
    pub keys: Option<OidcKeys>,
}

/// The public keys of an issuer. They are replicated, so that a new leader has them during an outage of the issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcKeys {
    /// A JSON Web Key Set (RFC 7517, section 5).
    pub json: String,
    /// By the time of day.
    pub fetched_at: Timestamp,
}
