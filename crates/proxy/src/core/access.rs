//! The checks of a client's address and password.

use std::net::IpAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::header::HeaderValue;
use model::{
    ListedRule, ListedSource, Protocol, ServiceKey, Values,
    basic_auth::{self, UsersError},
};
use ring::digest::{Digest, SHA256, digest};
use subtle::{Choice, ConstantTimeEq};

/// Whether the `allowFrom` of a service lets a client use a port, or any port if there is none. Only rules with
/// addresses apply, because the proxy does not know to which service a client belongs.
pub(crate) fn service_allows(rules: Option<&[ListedRule]>, client: IpAddr, port: Option<u16>) -> bool {
    let allows = |rule: &ListedRule| match &rule.from {
        ListedSource::Addresses(range) => {
            range.contains(client) && port.is_none_or(|port| rule.opens((Protocol::Tcp, port)))
        }
        ListedSource::Service(_) | ListedSource::Namespace(_) => false,
    };
    rules.is_none_or(|rules| rules.iter().any(allows))
}

/// Whether the `allowFrom` of a service lets the replicas of another one use a port.
pub(crate) fn service_allows_caller(rules: Option<&[ListedRule]>, caller: &ServiceKey, port: u16) -> bool {
    let names = |rule: &ListedRule| match &rule.from {
        ListedSource::Service(service) => service == caller,
        ListedSource::Namespace(namespace) => *namespace == caller.namespace,
        ListedSource::Addresses(_) => false,
    };
    rules.is_none_or(|rules| rules.iter().any(|rule| names(rule) && rule.opens((Protocol::Tcp, port))))
}

/// The users of basic authentication (RFC 7617), as hashes of `user:password`. Hashes all have one length, so the time
/// of a comparison reveals neither names nor passwords.
#[derive(Clone, Debug, Default)]
pub(crate) struct Users(Vec<Digest>);

impl Users {
    pub fn parse(values: &Values) -> Result<Users, UsersError> {
        Ok(Users(basic_auth::credentials(values)?.iter().map(|pair| digest(&SHA256, pair)).collect()))
    }

    /// Whether the `Authorization` header names a user with the right password.
    pub fn accept(&self, authorization: Option<&HeaderValue>) -> bool {
        let parts = authorization.and_then(|value| value.to_str().ok()?.split_once(' '));
        let encoded =
            parts.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic")).map(|(_, rest)| rest.trim());
        let Some(given) = encoded.and_then(|encoded| STANDARD.decode(encoded).ok()) else { return false };
        let given = digest(&SHA256, &given);
        self.0.iter().fold(Choice::from(0), |found, user| found | user.as_ref().ct_eq(given.as_ref())).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(values: &[(&str, &str)]) -> Result<Users, UsersError> {
        Users::parse(&values.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect())
    }

    #[test]
    fn accepts_only_the_listed_pairs_in_both_forms_of_a_secret() {
        for users in [users(&[("ann", "a:b\n"), ("bob", "c")]), users(&[("", "ann:a:b\r\n\nbob:c\n")])] {
            let users = users.unwrap();
            let accepts =
                |pair| users.accept(Some(&format!("basic {}", STANDARD.encode(pair)).parse().unwrap()));
            assert_eq!(
                ["ann:a:b", "bob:c", "ann:c", "bob:", ""].map(accepts),
                [true, true, false, false, false]
            );
            assert!(!users.accept(None));
        }
    }

    #[test]
    fn refuses_secrets_that_would_not_work_as_meant() {
        assert_eq!(users(&[("", "\n")]).err(), Some(UsersError::Empty));
        assert_eq!(users(&[("ann", "")]).err(), Some(UsersError::Incomplete(1)));
        assert_eq!(users(&[("", "ann:a\nsecret")]).err(), Some(UsersError::Incomplete(2)));
        assert_eq!(users(&[("", "ann:$apr1$x$y")]).err(), Some(UsersError::Hashed(1)));
    }
}
