//! Requests and responses of real programs and load balancers that are unusual, but harmless.

use crate::setup::Setup;

#[test]
fn quotes_in_a_target_are_escaped_and_those_in_headers_and_bodies_stay() {
    let setup = Setup::new();
    let mut client = setup.client();
    client.ask("GET /?q=up{job=\"web\"}", "");
    let mut replica = setup.accept(1);
    assert_eq!(replica.serve().line(), "GET /?q=up{job=%22web%22} HTTP/1.1");
    assert_eq!(client.status(), 200);

    let body = "GET /?\" HTTP/1.1\r\n";
    client.ask("PUT /\"<?age>30", &format!("If-Match: \"a\"\nContent-Length: {}\n", body.len()));
    let head = replica.head();
    assert_eq!((head.line(), head.get("if-match")), ("PUT /\"%3C?age%3E30 HTTP/1.1", Some("\"a\"")));
    client.send(&body.replace('\r', ""));
    assert_eq!(replica.bytes(body.len()), body.as_bytes());
}

#[test]
fn upgrades_pass_unless_they_carry_http() {
    for (protocol, status) in [("tailscale-control-protocol", 101), ("websocket, H2C", 502), ("TLS/1.2", 502)]
    {
        let setup = Setup::new();
        let (mut client, headers) = (setup.client(), format!("Connection: upgrade\nUpgrade: {protocol}\n"));
        client.ask("POST /", &headers);
        let mut replica = setup.accept(1);
        let expected = (status == 101).then_some(protocol);
        assert_eq!(replica.head().get("upgrade"), expected);
        replica.send(&format!("HTTP/1.1 101 X\n{headers}\n"));
        let head = client.head();
        assert_eq!((head.status(), head.get("upgrade")), (status, expected));
        if status == 101 {
            client.send("GET /?\" HTTP/1.1\n");
            assert_eq!(replica.bytes(8), b"GET /?\" ");
        }
    }
}

#[test]
fn a_repeated_length_reaches_http2_clients_once() {
    for lengths in ["2\nContent-Length: 2", "2, 2"] {
        let setup = Setup::new();
        let mut curl = std::process::Command::new("curl");
        curl.args("-q -s -m 20 --noproxy * --http2-prior-knowledge -H Host:shop.test".split(' '))
            .arg(setup.http.to_string());
        let client = std::thread::spawn(move || curl.output().unwrap());
        let mut replica = setup.accept(1);
        replica.head();
        replica.send(&format!("HTTP/1.1 200 OK\nContent-Length: {lengths}\n\nok"));
        assert_eq!(client.join().unwrap().stdout, b"ok");
    }
}

#[test]
fn the_health_check_needs_no_host_and_fails_while_the_site_still_works() {
    let mut setup = Setup::new();
    let check =
        |setup: &Setup| setup.client().send("OPTIONS /.well-known/wharf/health HTTP/1.0\n\n").status();
    assert!(!setup.proxy.status().is_health_checked);
    assert_eq!((check(&setup), setup.proxy.status().is_health_checked), (200, true));
    for (is_cut_off, status) in [(true, 503), (false, 200)] {
        setup.config.is_cut_off = is_cut_off;
        setup.apply();
        assert_eq!(check(&setup), status);
    }
    setup.config.is_leaving = true;
    setup.apply();
    let mut client = setup.client();
    client.ask("GET /", "");
    setup.accept(1).serve();
    assert_eq!((check(&setup), client.status()), (503, 200));
}
