//! Keys and logins that have aged, and the limit of logins. A changed backup provides them without a wait.

use model::{AccessToken, OidcIssuer, OidcKeys, Timestamp, TokenId, Version};
use raft_log::{
    codec::{decode_snapshot, encode_snapshot},
    data_keys::UnlockSource,
};
use serde_json::json;
use server::{
    cluster::local_member::{MemberConfig, StartMode},
    recovery::{NewServer, restore},
};
use store::{Command, OidcChange, State, TrustChange};
use trust::backup::Backup;

use super::{Issuer, Signer, add, claims, locator, log_in, rule, works};
use crate::{
    fixture::{Home, Server, eventually, own_address},
    founded::{Founded, now},
    rescue::taken,
};

const HOUR_MS: u64 = 3_600_000;
const EXPIRED: TokenId = TokenId(0);

/// Makes the keys and the only login 25 hours old, and adds an expired login and 998 valid ones.
fn age(state: &mut State) {
    let long_ago = Timestamp(now().0 - 25 * HOUR_MS);
    let issuer = OidcIssuer::clone(state.oidc().issuers().next().unwrap());
    let keys = issuer.keys.clone().map(|keys| OidcKeys { fetched_at: long_ago, ..keys });
    let rule_created_at = state.oidc().rules().next().unwrap().created_at;
    let own = AccessToken::clone(state.access_tokens().next().unwrap());
    let login = |token, extends| OidcChange::LogIn { token, rule_created_at, extends };
    let changes = [
        OidcChange::PutKeys { issuer: OidcIssuer { keys, ..issuer } },
        login(AccessToken { created_at: long_ago, ..own.clone() }, true),
        login(AccessToken { id: EXPIRED, expires_at: Some(long_ago), ..own.clone() }, false),
    ];
    let others = (1..=998).map(|id| login(AccessToken { id: TokenId(id), ..own.clone() }, false));
    for change in changes.into_iter().chain(others) {
        state.apply(Version(state.version().0 + 1), Command::Trust(TrustChange::Oidc(change))).unwrap();
    }
}

/// Replaces the server with a new one that has this state.
async fn restore_into(founded: &mut Founded, backup: &Backup) {
    let (home, address) = (Home::new(), own_address());
    let trust_dir = home.data.join("trust");
    let member = MemberConfig {
        listen: address,
        advertise: address.to_string(),
        identity: trust_dir.clone(),
        start_mode: StartMode::Join,
        ..founded.server.home.remote.clone().unwrap()
    };
    let itself = NewServer { name: member.name.clone(), address: address.to_string(), trust_dir };
    restore(&home.data, UnlockSource::Beside, backup, itself, now()).unwrap();
    founded.address = address;
    std::mem::replace(&mut founded.server, Server::start_in(home.remote(member)).await).stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_refreshes_old_keys_prunes_logins_and_limits_their_age_and_number() {
    let (mut founded, signer) = (Founded::start().await, Signer::new("one"));
    let issuer = Issuer::start(signer.jwk()).await;
    assert_eq!(add(&founded.server, rule("shop", &issuer)).await, None);
    let locator = locator(&founded.server).await;
    let of_run = |run: u32| signer.sign(&claims(&issuer, &locator, json!({ "run_id": run })));
    let old = log_in(&founded.pinned(locator.pin).await, of_run(1)).await.unwrap();

    let backup = taken(&founded.server).await;
    let mut state = decode_snapshot(&backup.state).unwrap();
    age(&mut state);
    let restored_at = now();
    restore_into(&mut founded, &Backup { state: encode_snapshot(&state).into(), ..backup }).await;
    eventually("the upkeep has run without a login", || async {
        let state = decode_snapshot(&taken(&founded.server).await.state).unwrap();
        let fetched_at = state.oidc().issuers().next().unwrap().keys.as_ref().unwrap().fetched_at;
        let seen = (fetched_at >= restored_at, state.access_token(EXPIRED).is_none());
        if seen == (true, true) { Ok(()) } else { Err(seen) }
    })
    .await;

    let users = founded.pinned(locator.pin).await;
    let new = log_in(&users, of_run(1)).await.unwrap();
    assert_ne!(new.id(), old.id(), "the job keeps a token that is older than a day");
    assert!(works(&users, &old).await && works(&users, &new).await);
    let refused = log_in(&users, of_run(2)).await.unwrap_err();
    assert!(refused.message().starts_with("1000 jobs are logged in"), "{refused}");
    assert_eq!(log_in(&users, of_run(1)).await.unwrap().id(), new.id());
}
