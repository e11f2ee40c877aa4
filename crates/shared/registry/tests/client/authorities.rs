//! Tests of the system's certificate bundle, and of self-signed certificates.

use std::{env, fs, process::Command};

use registry::{Client, Config};

use crate::{
    client, config,
    documents::{manifest, resolve},
    explain,
    server::{Authority, Server},
};

const BUNDLE: &str = "SSL_CERT_FILE";

/// Runs the test below in a separate process, because the environment variable affects the whole process.
#[test]
fn trusts_authorities_that_are_added_to_the_bundle_later() {
    let folder = tempfile::tempdir().unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", "--ignored", "authorities::child"]).env(BUNDLE, folder.path().join("bundle.crt"));
    let output = child.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

#[tokio::test]
#[ignore = "part of the test above"]
async fn child() {
    let Some(bundle) = env::var_os(BUNDLE) else { return };
    let (old, new) = (Authority::new(), Authority::new());
    fs::write(&bundle, &old.root).unwrap();
    let server = Server::start_tls(&new, |_| manifest()).await;
    let client = client();
    let text = explain(resolve(&client, &server.image("app")).await.unwrap_err());
    assert!(text.contains("its certificate is not accepted"), "{text}");
    fs::write(&bundle, old.root + &new.root).unwrap();
    resolve(&client, &server.image("app")).await.unwrap();
}

#[tokio::test]
async fn trusted_self_signed_certificates_need_the_right_name_and_date() {
    for (name, last_year, is_trusted, expected) in [
        ("127.0.0.1", 2999, true, None),
        ("127.0.0.1", 2999, false, Some("--registry-ca")),
        ("127.0.0.1", 2001, true, Some("Expired")),
        ("other.test", 2999, true, Some("not valid for name")),
    ] {
        let (own, twin) = (Authority::self_signed(name, last_year), Authority::self_signed(name, last_year));
        let server = Server::start_tls(&own, |_| manifest()).await;
        let extra_authorities = if is_trusted { own.root } else { twin.root }.into_bytes();
        let client = Client::new(Config { extra_authorities, ..config() }).unwrap();
        match (resolve(&client, &server.image("app")).await.map_err(explain), expected) {
            (Ok(_), None) => {}
            (Err(text), Some(expected)) if text.contains(expected) => {}
            (seen, _) => panic!("{name} until {last_year}, trusted: {is_trusted}: {seen:?}"),
        }
    }
}
