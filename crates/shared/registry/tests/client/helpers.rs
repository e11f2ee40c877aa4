//! Credential helpers that answer, fail or hang.

use std::{process::Command, time::Duration};

use registry::{Credentials, Helper};

use crate::{explain, user};

async fn ask(script: &str, limit: Duration) -> Result<Credentials, String> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("helper").display().to_string();
    // Another process writes the file. A child of another test could inherit this one's descriptor, which is ETXTBSY.
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#;
    assert!(Command::new("sh").args(["-c", write, &path, script]).status().unwrap().success());
    Helper::named(&path).ask("registry.test", limit).await.map_err(explain)
}

#[tokio::test]
async fn helpers_get_the_registry_and_return_a_login_or_a_reason() {
    let limit = Duration::from_secs(30);
    let answers = r#"printf '{"Username":"%s","Secret":"%s"}' "$1" "$(cat)""#;
    assert_eq!(ask(answers, limit).await, Ok(user("get", "registry.test")));
    for (script, limit, expected) in [
        ("echo no role >&2; exit 1", limit, "has no login for registry.test: no role"),
        ("echo credentials not found; exit 1", limit, "registry.test: credentials not found"),
        ("echo hunter2", limit, ": its output is not JSON with Username and Secret"),
        ("exec yes 2>/dev/null", limit, " y y ..."),
        ("exec sleep 100", Duration::from_millis(200), "did not answer within 200ms"),
    ] {
        let text = ask(script, limit).await.unwrap_err();
        assert!(text.ends_with(expected), "{script}: {text}");
    }
    let text = explain(Helper::named("absent").ask("registry.test", limit).await.unwrap_err());
    assert!(text.starts_with("cannot run the credential helper docker-credential-absent"), "{text}");
}
