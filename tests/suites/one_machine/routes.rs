//! Routes on one machine. All host names are private, so their certificates come from the local CA or from secrets.

mod access;
mod clients;
mod logins;
mod outages;

use std::{path::PathBuf, process::Command};

use tests::{
    Cluster,
    cluster::output_of,
    curl::Curl,
    shop::{Service, Shop},
};

const URL: &str = "https://shop.test/";

fn start(services: &[Service<'_>]) -> (Cluster, Shop, Curl) {
    let cluster = Cluster::start();
    let shop = Shop::prepare(&cluster.socket());
    shop.deploy(services);
    let curl = Curl::local(&shop.authority());
    (cluster, shop, curl)
}

/// Runs a program that must succeed, and returns its output.
#[track_caller]
fn run(command: &mut Command) -> String {
    let output = output_of(command);
    assert_eq!(output.code, 0, "{command:?}: {output:#?}");
    output.stdout
}

/// Stores a new self-signed certificate for `*.shop.test` in the secret `wildcard`, and returns its file.
fn set_wildcard_certificate(cluster: &Cluster, shop: &Shop) -> PathBuf {
    let (chain, key) = (shop.file(b""), shop.file(b""));
    run(Command::new("openssl")
        .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=shop", "-days", "30"])
        .args(["-addext", "subjectAltName=DNS:*.shop.test", "-out", &chain, "-keyout", &key]));
    let files = [format!("tls.crt={chain}"), format!("tls.key={key}")];
    cluster.ok(&["secret", "set", "wildcard", "--file", &files[0], "--file", &files[1]]);
    chain.into()
}
