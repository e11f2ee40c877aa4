//! Basic authentication (RFC 7617). Hashes are slow on purpose, so one other thread checks them, once for each password.

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::header::HeaderValue;
use model::{
    Values,
    basic_auth::{self, User, UsersError},
};
use parking_lot::RwLock;
use ring::digest::{Digest, SHA256, digest};
use subtle::{Choice, ConstantTimeEq};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use crate::core::{htpasswd, pages::Refusal};

/// Clients that guess passwords get at most one processor.
static HASHING: Semaphore = Semaphore::const_new(1);
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The limit of `htpasswd`.
const MAX_HASHED_BYTES: usize = 255;

pub(crate) struct Users {
    all: Vec<User>,
    /// For each user, the SHA-256 of `user:password` once it is known. All have one length, so the time of a comparison
    /// reveals neither names nor passwords.
    known: RwLock<Vec<Option<Digest>>>,
}

/// The name and the password that a client has sent.
pub(crate) struct Login {
    users: Arc<Users>,
    pub name: Vec<u8>,
    password: Vec<u8>,
}

fn fingerprint(name: &[u8], password: &[u8]) -> Digest {
    digest(&SHA256, &[name, b":", password].concat())
}

impl Users {
    pub fn parse(values: &Values) -> Result<Arc<Users>, UsersError> {
        let all = basic_auth::credentials(values)?;
        let known =
            all.iter().map(|user| user.hash.is_none().then(|| fingerprint(&user.name, &user.password)));
        Ok(Arc::new(Users { known: RwLock::new(known.collect()), all }))
    }

    /// Reads the header `Authorization`.
    pub fn login(self: &Arc<Users>, authorization: &HeaderValue) -> Option<Login> {
        let (scheme, encoded) = authorization.to_str().ok()?.split_once(' ')?;
        let pair = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(Login {
            users: self.clone(),
            name: pair[..colon].to_vec(),
            password: pair[colon + 1..].to_vec(),
        })
    }
}

impl Login {
    pub async fn verify(self) -> Result<(), Refusal> {
        if self.is_known() {
            return Ok(());
        } else if self.password.len() > MAX_HASHED_BYTES
            || self.users.all.iter().all(|user| user.hash.is_none())
        {
            return Err(Refusal::Unauthenticated);
        }
        let turn = timeout(MAX_WAIT, HASHING.acquire()).await.map_err(|_| Refusal::Overloaded)?;
        let is_valid = spawn_blocking(move || {
            // The turn also lasts if the client leaves.
            let _turn = turn;
            self.is_known() || self.matches_hash()
        });
        if is_valid.await.unwrap_or(false) { Ok(()) } else { Err(Refusal::Unauthenticated) }
    }

    fn is_known(&self) -> bool {
        let (given, known) = (fingerprint(&self.name, &self.password), self.users.known.read());
        known
            .iter()
            .flatten()
            .fold(Choice::from(0), |found, user| found | user.as_ref().ct_eq(given.as_ref()))
            .into()
    }

    fn matches_hash(&self) -> bool {
        let hashed =
            self.users.all.iter().enumerate().filter_map(|(index, user)| Some((index, user, user.hash?)));
        // An unknown name takes as long as a known one.
        let Some((index, user, kind)) = hashed.max_by_key(|(_, user, _)| user.name == self.name) else {
            return false;
        };
        let is_valid = htpasswd::verify(kind, &String::from_utf8_lossy(&user.password), &self.password)
            && user.name == self.name;
        if is_valid {
            self.users.known.write()[index] = Some(fingerprint(&self.name, &self.password));
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(values: &[(&str, &str)]) -> Result<Arc<Users>, UsersError> {
        Users::parse(&values.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect())
    }

    #[tokio::test]
    async fn accepts_only_the_listed_pairs_in_all_forms_of_a_secret() {
        let hash = "$2y$05$PvIdiV2GqMi.GaVfQXFP2.TM64.62x7if.20L5TVvJQAxJ5HA6RBS";
        for secret in [
            &[("ann", "a:b\n"), ("bob", "c")][..],
            &[("", "ann:a:b\r\n\nbob:c\n")],
            &[("", "\u{feff}ann:a:b \t\rbob:c \r")],
            &[("ann", "a:b"), ("bob", hash)],
        ] {
            let users = users(secret).unwrap();
            for (pair, is_valid) in [
                ("ann:a:b", true),
                ("bob:c", true),
                ("bob:c", true),
                ("ann:c", false),
                ("eve:c", false),
                ("bob:", false),
                (&format!("bob:{hash}"), false),
            ] {
                let login =
                    users.login(&format!("basic {}", STANDARD.encode(pair)).parse().unwrap()).unwrap();
                assert_eq!(login.verify().await.is_ok(), is_valid, "{pair} in {secret:?}");
            }
        }
    }

    #[test]
    fn refuses_secrets_that_would_not_work_as_meant() {
        assert_eq!(users(&[("", "\n")]).err(), Some(UsersError::Empty));
        assert_eq!(users(&[("ann", "")]).err(), Some(UsersError::Incomplete(1)));
        assert_eq!(users(&[("", "ann:a\nsecret")]).err(), Some(UsersError::Incomplete(2)));
        assert_eq!(users(&[("", "ann:$apr1$x$y")]).err(), Some(UsersError::BadHash(1)));
        assert_eq!(users(&[("", "a\0:\0b\0")]).err(), Some(UsersError::Encoding(1)));
    }
}
