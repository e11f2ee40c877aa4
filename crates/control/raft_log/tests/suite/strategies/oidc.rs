//! Strategies for the rules and issuers of logins.

use model::{Millis, OidcIssuer, OidcKeys, OidcRule};
use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};
use store::OidcChange;

use super::{access_token, name, text, time};

pub(crate) fn rule() -> impl Strategy<Value = OidcRule> {
    let claims = btree_map(text(), vec(text(), 0..3), 0..3);
    (access_token(), text(), option::of(text()), claims, any::<u64>()).prop_map(
        |(token, issuer, audience, claims, lifetime)| OidcRule {
            name: token.name,
            issuer,
            audience,
            claims,
            binding: token.binding,
            lifetime: Millis(lifetime),
            created_at: token.created_at,
        },
    )
}

pub(crate) fn issuer() -> impl Strategy<Value = OidcIssuer> {
    let keys = (text(), time()).prop_map(|(json, fetched_at)| OidcKeys { json, fetched_at });
    (text(), option::of(text()), option::of(keys)).prop_map(|(url, ca, keys)| OidcIssuer { url, ca, keys })
}

pub(crate) fn change() -> impl Strategy<Value = OidcChange> {
    prop_oneof![
        (rule(), option::of(text())).prop_map(|(rule, ca)| OidcChange::PutRule { rule, ca }),
        name().prop_map(|name| OidcChange::RemoveRule { name }),
        issuer().prop_map(|issuer| OidcChange::PutKeys { issuer }),
        (access_token(), time(), any::<bool>()).prop_map(|(token, rule_created_at, extends)| {
            OidcChange::LogIn { token, rule_created_at, extends }
        }),
        time().prop_map(|at| OidcChange::Prune { at }),
    ]
}
