//! The login of a CI job during a command that takes longer than its access token lasts.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tests::{
    Cluster,
    issuer::{Issuer, Signature},
    wait_for,
};

const DEADLINE: Duration = Duration::from_secs(90);

pub(super) fn extends_its_login_and_ends_with_the_rule(cluster: &Cluster) {
    let issuer = Issuer::start();
    let (url, ca) = (&issuer.url, issuer.authority.display());
    let add = format!("oidc add watch --issuer {url} --ca {ca} --claim project_id=20 -n idle --expires 12s");
    cluster.ok(&add.split(' ').collect::<Vec<_>>());
    let locator = cluster.ok(&["oidc", "cluster"]);
    let id_token = issuer.id_token(locator.trim(), &json!({ "project_id": "20" }), Signature::CurrentKey);

    let mut job = Command::new(tests::program());
    job.args(["get", "services", "--watch", "-n", "idle"]).stdout(Stdio::null()).stderr(Stdio::piped());
    job.env_clear().env("WHARF_CLUSTER", locator).env("WHARF_ID_TOKEN", id_token);
    let mut job = job.spawn().expect("the program starts");
    // Extensions are at least 4 s apart, so the server has checked the token after the end of its first lifetime.
    let logins = wait_for("four extensions", DEADLINE, || {
        assert_eq!(job.try_wait().expect("a status"), None, "the watch has ended");
        let log = cluster.log("server/audit.log");
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let logins: Vec<Value> =
            lines.filter(|line| line["verb"] == "login" && line["who"]["token"] == "watch").collect();
        if logins.len() > 4 { Ok(logins) } else { Err(logins) }
    });
    assert!(logins.iter().all(|line| line["who"] == logins[0]["who"]), "{logins:#?}");

    cluster.ok(&["oidc", "rm", "watch"]);
    wait_for("the end of the watch", DEADLINE, || job.try_wait().expect("a status").ok_or("it runs"));
    let errors = job.wait_with_output().expect("its output").stderr;
    assert!(String::from_utf8_lossy(&errors).contains("revoked"), "{}", String::from_utf8_lossy(&errors));
}
