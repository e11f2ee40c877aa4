//! E-mail through a real SMTP server, and the formats of Telegram and Teams.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
};

use serde_json::{Value, json};
use tests::{Hosts, acme::ADDRESS, wait_for};

use super::{
    SOON, add_receiver, deploy,
    mock::{Mock, SECRET_PATH},
};

/// The server ends when its input is closed.
fn start_mail_server(folder: &Path) -> Child {
    let certificate = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem \
         -subj /CN=mail -addext subjectAltName=IP:{ADDRESS}"
    );
    let made = Command::new("sh").args(["-c", &certificate]).current_dir(folder).output().expect("openssl");
    assert!(made.status.success(), "{made:?}");
    let mut python = Command::new("/usr/bin/python3");
    python.args(["-c", include_str!("mail_server.py")]).current_dir(folder).stdin(Stdio::piped());
    let server = python.spawn().expect("Python");
    wait_for("the mail server", SOON, || fs::metadata(folder.join("mailbox")));
    server
}

#[test]
fn messages_arrive_by_mail_and_at_telegram_and_teams() {
    let (mock, hosts) = (Mock::start(), Hosts::start(1));
    let folder = hosts.cluster.folder();
    let mut server = start_mail_server(folder);
    let (ca, file) = (folder.join("cert.pem"), folder.join("address"));
    let (ca, file) = (ca.to_str().expect("UTF-8"), file.to_str().expect("UTF-8"));
    let add = |address: &str, to: &str, options: &[&str]| {
        fs::write(file, address).expect("a file");
        let add = ["notify", "add", "mail", "--address-file", file, "--from", "wharf@a.test", "--to", to];
        hosts.cluster.ok(&[&add, options].concat());
    };
    let login = format!("ops@a.test:{SECRET_PATH}/%25@@{ADDRESS}");
    let mut shown = String::new();
    for (address, to, options, answer) in [
        (format!("smtps://{login}"), "a@b.test", &["--ca", ca][..], "answered 250"),
        (format!("smtp+plain://{ADDRESS}"), "b@b.test", &[], "answered 250"),
        (format!("smtp://{login}"), "c@b.test", &[], "its certificate is not accepted"),
        (format!("smtp://{login}:25"), "c@b.test", &["--ca", ca], "STARTTLS with code 454"),
        (format!("smtps://{login}:587"), "c@b.test", &["--ca", ca], "for STARTTLS, use smtp://"),
        (format!("smtp://x{login}"), "c@b.test", &["--ca", ca], "refused the login with code 535"),
        (
            format!("smtp://{login}"),
            "c@b.test,gone@b.test",
            &["--ca", ca],
            "refused recipient 2 with code 550",
        ),
    ] {
        add(&address, to, options);
        let tested = hosts.cluster.wharf(&["notify", "test", "mail"]);
        let output = format!("{}{}", tested.stdout, tested.stderr);
        assert!(output.contains(answer), "{address}: {tested:#?}");
        shown += &output;
    }

    add(&format!("smtp://{login}"), "gone@b.test,d@b.test,busy@b.test", &["--ca", ca, "--deploys"]);
    add_receiver(&hosts, &mock, "telegram", &["--deploys"]);
    add_receiver(&hosts, &mock, "teams", &["--deploys"]);
    deploy(&hosts, "web", "env: {HELLO_MODE: worker}");
    let headline = "service shop/web was deployed";
    let mails = wait_for("the three messages", SOON, || {
        let (seen, mailbox) = (mock.seen(), fs::read_to_string(folder.join("mailbox")).expect("a file"));
        let mails =
            Vec::from_iter(mailbox.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()));
        let is_complete = mails.len() >= 3
            && [&seen.telegram, &seen.teams].iter().all(|texts| texts.iter().any(|it| it.contains(headline)));
        if is_complete { Ok(mails) } else { Err(format!("{mailbox}{seen:#?}")) }
    });
    assert_eq!(
        Value::from_iter(mails[..3].iter().map(|mail| json!([mail["to"], mail["hasLogin"]]))),
        json!([[["a@b.test"], true], [["b@b.test"], false], [["d@b.test", "busy@b.test"], true]])
    );
    assert_eq!(mails[2]["subject"], format!("wharf: {headline}"));
    assert!(mails[2]["text"].to_string().contains("$ wharf rollout history shop/web"), "{mails:?}");

    shown += &(hosts.cluster.ok(&["notify", "ls", "-o", "json"]) + &hosts.log(1, "server"));
    assert!(shown.contains("postponed recipient 3 with code 451") && !shown.contains(SECRET_PATH), "{shown}");
    assert_eq!(mock.seen().faults, [""; 0]);
    server.wait().expect("it ends with its input");
    hosts.end();
}
