//! The verification of tokens, and a short fuzz run with a fixed seed.

use model::Millis;
use oidc::{Claims, KeySet, TokenError, Unverified};
use proptest::{prelude::*, sample::Index};
use serde_json::{Value as Json, json};

use crate::{
    NOW, SECONDS, github, gitlab,
    signer::{Signer, changed},
};

const RS256: &str = include_str!("rs256.json");

fn verify(token: &str, keys: &[Json]) -> Result<Claims, TokenError> {
    let keys = KeySet::parse(json!({ "keys": keys }).to_string().as_bytes()).unwrap();
    Unverified::parse(token, NOW)?.verify(&keys)
}

pub(crate) fn verified(claims: &Json) -> Claims {
    let signer = Signer::new("one");
    verify(&signer.sign(claims), &[signer.jwk()]).unwrap()
}

fn rs256() -> (String, Json) {
    let file: Json = serde_json::from_str(RS256).unwrap();
    (file["token"].as_str().unwrap().to_owned(), file["keys"][0].clone())
}

#[test]
fn verifies_rs256_with_stored_keys_and_ignores_keys_that_it_cannot_use() {
    let (token, key) = rs256();
    let others = [json!({ "kty": "oct", "kid": "one", "k": "AAAA" }), json!({ "kty": "new" }), json!(7)];
    let listed = json!({ "keys": ([&others[..], std::slice::from_ref(&key)].concat()) });
    let stored = KeySet::parse(listed.to_string().as_bytes()).unwrap().to_json();
    let claims = Unverified::parse(&token, NOW).unwrap().verify(&KeySet::parse(stored.as_bytes()).unwrap());
    assert_eq!(claims.unwrap().job().job, "job");
    for change in [json!({ "use": "enc" }), json!({ "alg": "RS512" }), json!({ "kid": "two" })] {
        assert_eq!(verify(&token, &[changed(key.clone(), change)]), Err(TokenError::UnknownKey));
    }
}

#[test]
fn refuses_tokens_with_a_wrong_signature_or_algorithm() {
    let (signer, claims) = (Signer::new("one"), github(json!({})));
    let keys = [signer.jwk()];
    let with = |header| signer.sign_with_header(&header, &claims);
    let check = |token: &str, expected| assert_eq!(verify(token, &keys).err(), expected, "{token}");
    check(&with(json!({ "alg": "ES256" })), None);
    check(&Signer::new("one").sign(&claims), Some(TokenError::Signature));
    check(&Signer::new("two").sign(&claims), Some(TokenError::UnknownKey));
    let none = with(json!({ "alg": "none" }));
    check(&none, Some(TokenError::Malformed));
    check(&none[..=none.rfind('.').unwrap()], Some(TokenError::Unsigned));
    check(&with(json!({ "alg": "HS256", "kid": "one" })), Some(TokenError::Algorithm("HS256".to_owned())));
    check(&with(json!({ "alg": "RS256", "kid": "one" })), Some(TokenError::UnknownKey));
    check(&with(json!({ "alg": "ES384", "kid": "one" })), Some(TokenError::UnknownKey));
    check(&with(json!({ "alg": "ES256", "crit": ["new"], "new": 1 })), Some(TokenError::Signature));
    let other = Signer::new("one");
    let with_own_key = other.sign_with_header(&json!({ "alg": "ES256", "jwk": other.jwk() }), &claims);
    check(&with_own_key, Some(TokenError::Signature));
    check(&"a".repeat(40_000), Some(TokenError::TooLong));
}

#[test]
fn checks_the_lifetime_with_a_leeway_of_one_minute() {
    let signer = Signer::new("one");
    let check = |changes: Json, expected| {
        assert_eq!(
            verify(&signer.sign(&github(changes.clone())), &[signer.jwk()]).err(),
            expected,
            "{changes}"
        );
    };
    check(json!({ "exp": SECONDS - 60, "nbf": SECONDS + 60 }), None);
    check(json!({ "exp": SECONDS as f64 + 0.5, "nbf": null, "iat": null }), None);
    check(json!({ "exp": SECONDS - 61 }), Some(TokenError::Expired(Millis(61_000))));
    check(json!({ "nbf": SECONDS + 61 }), Some(TokenError::Early(Millis(61_000))));
    check(json!({ "iat": SECONDS + 61 }), Some(TokenError::Early(Millis(61_000))));
    check(json!({ "exp": null }), Some(TokenError::Claim("exp")));
    check(json!({ "exp": "99999999999" }), Some(TokenError::Claim("exp")));
    check(json!({ "nbf": "99999999999" }), Some(TokenError::Claim("nbf")));
    check(json!({ "iss": [oidc::GITHUB] }), Some(TokenError::Claim("iss")));
}

#[test]
fn names_the_repository_commit_and_job_for_both_providers() {
    let named = |claims| {
        let job = verified(&claims).job();
        [job.repository, job.commit, job.job].join(", ")
    };
    assert_eq!(named(github(json!({}))), "acme/shop, 0a1b, run 9 attempt 2 of Deploy");
    let with_job = json!({ "check_run_id": "5", "workflow": "a\u{1b}b" });
    assert_eq!(named(github(with_job)), "acme/shop, 0a1b, run 9 attempt 2 job 5 of a?b");
    assert_eq!(named(gitlab(json!({}))), "acme/web/shop, 714a, pipeline 574 job 302");
}

#[test]
fn tokens_describe_the_same_job_unless_a_lasting_claim_differs() {
    let of_job = |changes| verified(&github(changes)).of_job();
    assert_eq!(of_job(json!({})), of_job(json!({ "jti": "b", "iat": SECONDS - 1, "exp": SECONDS + 9 })));
    assert_ne!(of_job(json!({})), of_job(json!({ "environment": "prod" })));
}

proptest! {
    #[test]
    fn damaged_tokens_are_refused(at: Index, length in 0..9_usize, inserted in "[a-zA-Z0-9.=é_-]{0,4}") {
        let (token, key) = rs256();
        let (start, rest) = token.split_at(at.index(token.len()));
        let damaged = format!("{start}{inserted}{}", &rest[length.min(rest.len())..]);
        prop_assert_eq!(verify(&damaged, &[key]).is_ok(), damaged == token);
    }

    #[test]
    fn damaged_key_sets_cause_no_panic_and_survive_being_stored(at: Index, byte: u8) {
        let (token, key) = rs256();
        let mut bytes = json!({ "keys": [key] }).to_string().into_bytes();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(keys) = KeySet::parse(&bytes) {
            let stored = KeySet::parse(keys.to_json().as_bytes()).unwrap();
            let token = Unverified::parse(&token, NOW).unwrap();
            prop_assert_eq!(token.verify(&keys), token.verify(&stored));
        }
    }
}
