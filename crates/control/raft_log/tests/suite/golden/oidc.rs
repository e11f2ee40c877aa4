//! Rules, issuers and logins of CI jobs.

use model::{
    AccessRole, AccessToken, JobIdentity, Millis, NamespacePattern, OidcIssuer, OidcKeys, OidcRule,
    RoleBinding, Scope, SecretHash, Timestamp, TokenId, Version,
};
use store::{Command, Objects, OidcChange, State, TrustChange};

const ISSUER: &str = "https://issuer.test";

fn rule() -> OidcRule {
    let scope = Scope::Namespaces(["shop-pr-*".parse::<NamespacePattern>().unwrap()].into_iter().collect());
    OidcRule {
        name: "shop".parse().unwrap(),
        issuer: ISSUER.into(),
        audience: Some("wharf".into()),
        claims: [("repository".into(), vec!["acme/shop".into(), "acme/web-*".into()])].into(),
        binding: RoleBinding { role: AccessRole::Ci, scope },
        lifetime: Millis(3_600_000),
        created_at: Timestamp(1),
    }
}

fn issuer() -> OidcIssuer {
    let keys = OidcKeys { json: r#"{"keys":[]}"#.into(), fetched_at: Timestamp(2) };
    OidcIssuer { url: ISSUER.into(), ca: Some("a certificate".into()), keys: Some(keys) }
}

pub(crate) fn commands() -> [(&'static str, Command); 5] {
    let token = AccessToken {
        id: TokenId(6),
        secret: SecretHash([7; 32]),
        name: rule().name,
        binding: rule().binding,
        created_at: Timestamp(3),
        expires_at: Some(Timestamp(4)),
        job: Some(JobIdentity::new(ISSUER, "acme/shop", "0a1b", "run 9")),
        ssh_key: None,
    };
    [
        ("oidc-put-rule", OidcChange::PutRule { rule: rule(), ca: issuer().ca }),
        ("oidc-remove-rule", OidcChange::RemoveRule { name: rule().name }),
        ("oidc-put-keys", OidcChange::PutKeys { issuer: issuer() }),
        ("oidc-log-in", OidcChange::LogIn { token, rule_created_at: Timestamp(1), extends: true }),
        ("oidc-prune", OidcChange::Prune { at: Timestamp(5) }),
    ]
    .map(|(name, change)| (name, Command::Trust(TrustChange::Oidc(change))))
}

pub(crate) fn state() -> State {
    let objects = Objects { oidc_rules: vec![rule()], oidc_issuers: vec![issuer()], ..Objects::default() };
    State::restore(Version(9), objects)
}
