//! Real clients of the proxy: curl, nghttp, h2load, Chromium, and Python's websockets and gRPC.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::Ipv6Addr,
    process::{Command, Stdio},
};

use tests::{
    archive::diff_id,
    cluster::output_of,
    curl::Curl,
    jobs::expect,
    shop::{PROGRAMS, PYTHON, Program, Service, Shop},
};

use super::{URL, run, set_wildcard_certificate, start};

#[test]
fn curl_nghttp_and_h2load_reach_gunicorn() {
    let routes = "{host: shop.test, compress: true}, {host: www.shop.test, redirect: 'https://shop.test'}";
    let (cluster, shop, curl) = start(&[Service { replicas: 2, routes, ..Service::WEB }]);
    let over_ipv6 = Curl::at(Ipv6Addr::LOCALHOST.into(), &shop.authority());
    let upload: Vec<u8> = (0..2_000_000_u32).flat_map(u32::to_le_bytes).collect();
    let (file, digest) = (shop.file(&upload), diff_id(&upload[..]).expect("a digest"));
    for (option, version) in [("--http1.1", "1.1"), ("--http2", "2")] {
        for (curl, client) in [(&curl, "127.0.0.1"), (&over_ipv6, "::1")] {
            let response = curl.request(&[option], "https://shop.test/a%20b?c=d");
            let seen = response.json();
            let seen = ["target", "host", "scheme", "client"].map(|field| seen[field].clone());
            assert_eq!(seen, ["/a%20b?c=d", "shop.test", "https", client]);
            assert_eq!(response.version, version);
        }
        // With a length and `Expect: 100-continue`, and without a length.
        for header in ["Expect: 100-continue", "Transfer-Encoding: chunked"] {
            let options = [option, "--header", header, "--upload-file", &file];
            let seen = curl.request(&options, "https://shop.test/upload").json();
            assert_eq!(seen["sha256"], digest["sha256:".len()..], "{options:?}");
        }
    }
    curl.request(&["--tls-max", "1.2"], URL).expect(200);
    for from in ["http://shop.test/cart?a=1", "https://www.shop.test/cart?a=1"] {
        let response = curl.get(from);
        assert_eq!((response.status, &*response.location), (308, "https://shop.test/cart?a=1"));
    }
    let followed = curl.request(&["--location", "--data", "a"], "http://www.shop.test/cart").json();
    assert_eq!([&followed["method"], &followed["target"]], ["POST", "/cart"]);
    check_event_streams(&shop, &curl);

    let frames =
        run(Command::new("nghttp").args(["-v", "-H", ":authority: shop.test", "https://127.0.0.1/"]));
    assert!(frames.contains(":status: 200") && frames.contains("\"scheme\": \"https\""), "{frames}");
    for options in [&["-m", "16"][..], &["--h1"]] {
        let mut h2load = Command::new("h2load");
        let report =
            run(h2load.args(["--connect-to=127.0.0.1:443", "-n", "500", "-c", "4", URL]).args(options));
        assert!(report.contains("500 succeeded, 0 failed") && report.contains("500 2xx"), "{report}");
    }
    cluster.end();
}

/// The replicas send the second event only after the clients have the first one.
fn check_event_streams(shop: &Shop, curl: &Curl) {
    let streams = ["--http1.1", "--http2"].map(|version| {
        let mut command = curl.command();
        command.args([version, "--no-buffer", "--compressed", "https://shop.test/events"]);
        let mut client = command.stdout(Stdio::piped()).spawn().expect("curl starts");
        let mut lines = BufReader::new(client.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
        assert_eq!(lines.next().as_deref(), Some("data: first"), "{version}");
        (client, lines)
    });
    shop.release();
    for (mut client, lines) in streams {
        assert_eq!(lines.collect::<Vec<_>>(), ["", "data: second", ""]);
        assert!(client.wait().expect("curl ends").success());
    }
}

/// Returns the client of a program in `tests/fixtures/routes`. It has no environment, which could name an HTTP proxy.
fn python_client(shop: &Shop, program: &str, host: &str) -> Command {
    let mut command = Command::new(PYTHON);
    command.env_clear().arg(format!("{PROGRAMS}/{program}")).arg(host).arg(shop.authority());
    command
}

#[test]
fn grpc_streams_and_a_websocket_outlasts_changes_of_routes_and_certificates() {
    let chat = Service {
        name: "chat",
        program: Program::WebSocket,
        routes: "{host: chat.shop.test}",
        ..Service::WEB
    };
    let api = Service { name: "api", program: Program::Grpc, routes: "{host: api.test}", ..Service::WEB };
    let (cluster, shop, _) = start(&[chat, api]);
    assert_eq!(
        run(&mut python_client(&shop, "grpc_echo.py", "api.test")),
        "once True {'length': '3072000'}
each ONE
each TWO
each THREE
each [] OK {'count': '3'}
fail NOT_FOUND no such order
"
    );

    let mut command = python_client(&shop, "websocket_echo.py", "chat.shop.test");
    let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python starts");
    let mut input = client.stdin.take().expect("a pipe");
    let mut answers = BufReader::new(client.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let mut echo = |message: &str| {
        writeln!(input, "{message}").expect("the client runs");
        assert_eq!(answers.next().as_deref(), Some(message));
    };
    echo("at first");
    cluster.ok(&["delete", "api", "--wait"]);
    echo("after the removal of another service");
    shop.deploy(&[Service {
        routes: "{host: chat.shop.test, headers: {X-Release: b}}, {host: new.test}",
        ..chat
    }]);
    echo("after a change of its route");
    for change in ["after a certificate from a secret", "after a renewal of that certificate"] {
        let certificate = set_wildcard_certificate(&cluster, &shop);
        shop.deploy(&[Service { routes: "{host: chat.shop.test, tls: {secret: wildcard}}", ..chat }]);
        // The replica accepts nothing but WebSockets.
        Curl::local(&certificate).wait_for(426, &[], "https://chat.shop.test/");
        echo(change);
    }
    drop(input);
    assert_eq!(answers.collect::<Vec<_>>(), ["closed with 1000"]);
    assert!(client.wait().expect("the client ends").success());
    cluster.end();
}

mod needs_browser {
    use super::*;

    #[test]
    #[ignore = "starts Chromium twice: tests/run long"]
    fn chromium_accepts_the_certificate_once_it_trusts_the_local_ca() {
        let (cluster, shop, _) =
            start(&[Service { routes: "{host: shop.localhost, compress: true}", ..Service::WEB }]);
        let home = tempfile::tempdir().expect("a folder");
        let browse = || {
            output_of(
                Command::new("timeout")
                    .env_clear()
                    .env("HOME", home.path())
                    .env("TMPDIR", home.path())
                    // Chromium has no sandbox for root.
                    .args([
                        "120",
                        "chromium",
                        "--headless",
                        "--no-sandbox",
                        "--disable-gpu",
                        "--no-first-run",
                    ])
                    .args([
                        "--disable-background-networking",
                        "--disable-component-update",
                        "--no-proxy-server",
                    ])
                    .arg("--host-resolver-rules=MAP shop.localhost 127.0.0.1, MAP * ~NOTFOUND")
                    .args(["--dump-dom", "http://shop.localhost/page"]),
            )
        };
        let refused = browse();
        assert!(refused.stderr.contains("ERR_CERT_AUTHORITY_INVALID"), "{refused:#?}");

        let folder = home.path().join(".pki/nssdb");
        fs::create_dir_all(&folder).expect("a folder");
        let database = format!("sql:{}", folder.display());
        run(Command::new("certutil")
            .args(["-d", &database, "-A", "-t", "C,,", "-n", "wharf", "-i"])
            .arg(shop.authority()));
        expect(&browse(), 0, &[">https://shop.localhost/page h2 200<"]);
        assert_eq!(shop.orders(), ["from a browser".to_owned()].into());
        cluster.end();
    }
}
