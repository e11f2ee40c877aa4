use super::*;

#[test]
fn services_have_addresses() {
    check(
        UNKNOWN,
        &[
            ("web.default.wharf.internal A", "NoError web.default.wharf.internal=10.8.0.1 5s"),
            (
                "db.shop.wharf.internal A",
                "NoError db.shop.wharf.internal=10.2.0.1 1s db.shop.wharf.internal=10.2.0.2 1s \
                 db.shop.wharf.internal=10.2.0.3 1s",
            ),
            ("1.web.default.wharf.internal A", "NoError 1.web.default.wharf.internal=10.1.0.1 1s"),
            (
                "2.db.shop.wharf.internal A",
                "NoError 2.db.shop.wharf.internal=10.2.0.2 1s 2.db.shop.wharf.internal=10.2.0.3 1s",
            ),
        ],
    );
}

#[test]
fn short_names_depend_on_the_caller() {
    check(
        UNKNOWN,
        &[
            ("web A", "NoError web=10.8.0.1 5s"),
            ("web.wharf.internal A", "NoError web.wharf.internal=10.8.0.1 5s"),
            ("web.shop A", "NoError web.shop=10.8.0.2 5s"),
            ("1.web A", "NoError 1.web=10.1.0.1 1s"),
            ("1.db.shop A", "NoError 1.db.shop=10.2.0.1 1s"),
            ("db A", "forward"),
            ("1.db A", "forward"),
        ],
    );
    check(
        SHOP,
        &[
            ("web A", "NoError web=10.8.0.2 5s"),
            ("web.wharf.internal A", "NoError web.wharf.internal=10.8.0.2 5s"),
            ("web.default A", "NoError web.default=10.8.0.1 5s"),
            ("1.db A", "NoError 1.db=10.2.0.1 1s"),
            ("1.db.wharf.internal A", "NoError 1.db.wharf.internal=10.2.0.1 1s"),
            ("3.db A", "NameError SOA() 1s"),
        ],
    );
}

#[test]
fn foreign_names_are_forwarded() {
    check(
        UNKNOWN,
        &[
            ("example.com A", "forward"),
            ("web.example.com A", "forward"),
            ("web.missing A", "forward"),
            ("01.web A", "forward"),
            ("_ldap._tcp.example.com SRV", "forward"),
            ("wharf.internal.example.com A", "forward"),
            ("other.internal A", "forward"),
            ("example.com 65", "forward"),
            ("example.com ANY", "forward"),
            (". SOA", "forward"),
            ("nas A", "forward"),
            ("com SOA", "forward"),
        ],
    );
}

#[test]
fn names_of_one_label_are_missing_for_a_second_unless_an_upstream_knows_them() {
    let concluded = |question: &str, code: Option<u8>| {
        let mut answer = query(question);
        let Decision::Forward(query) = decide(&zone(), UNKNOWN, &answer, Transport::Udp, 0) else { panic!() };
        answer[2..4].copy_from_slice(&[0x81, 0x80 | code.unwrap_or_default()]);
        describe(&Decision::Reply(conclude(&query, code.map(|_| (&answer[..], 0)))))
    };
    assert_eq!(concluded("nas A", Some(0)), "NoError");
    for (code, of_others) in [(Some(3), "NameError"), (Some(5), "Refused"), (None, "ServerFailure")] {
        assert_eq!(concluded("nas A", code), "NameError SOA() 1s");
        assert_eq!(concluded("nas.example A", code), of_others);
    }
}

#[test]
fn host_names_of_replicas_lead_to_their_slots() {
    let (whole, cut) = (format!("{}-7", "n".repeat(61)), format!("{}-7", "n".repeat(60)));
    check(
        UNKNOWN,
        &[
            ("web-1 A", "NoError web-1=10.1.0.1 1s"),
            ("web-1.default.wharf.internal A", "NoError web-1.default.wharf.internal=10.1.0.1 1s"),
            ("db-1.shop A", "NoError db-1.shop=10.2.0.1 1s"),
            ("idle-1 A", "NoError idle-1=10.4.0.1 1s"),
            ("dual-1 AAAA", "NoError dual-1=fd77:6861:7266::a06:1 1s"),
            // A service has this name.
            ("dual-2 A", "NoError dual-2=10.8.0.7 5s"),
            ("dual-2-1 A", "NoError dual-2-1=10.7.0.1 1s"),
            (&format!("{whole} A"), &format!("NoError {whole}=10.5.0.1 1s")),
            (&format!("{cut} A"), "forward"),
            ("we-1 A", "forward"),
            ("web-01 A", "forward"),
            ("web-2 A", "forward"),
            ("db-1 A", "forward"),
            ("web-2.default.wharf.internal A", "NameError SOA(wharf.internal) 1s"),
        ],
    );
    check(SHOP, &[("db-1 A", "NoError db-1=10.2.0.1 1s")]);
}

#[test]
fn missing_names_and_missing_records_differ() {
    check(
        UNKNOWN,
        &[
            ("web AAAA", "NoError SOA() 1s"),
            ("web.default.wharf.internal AAAA", "NoError SOA(wharf.internal) 1s"),
            ("web TXT", "NoError SOA() 1s"),
            ("web 65", "NoError SOA() 1s"),
            ("idle A", "NoError SOA() 1s"),
            ("1.idle A", "NoError 1.idle=10.4.0.1 1s"),
            ("2.idle A", "NameError SOA() 1s"),
            ("_http._tcp.idle SRV", "NoError SOA() 1s"),
            ("missing.default.wharf.internal A", "NameError SOA(wharf.internal) 1s"),
            ("missing.default.wharf.internal AAAA", "NameError SOA(wharf.internal) 1s"),
            ("x.web.default.wharf.internal A", "NameError SOA(wharf.internal) 1s"),
            ("web.shop.default.wharf.internal A", "NameError SOA(wharf.internal) 1s"),
            ("example.com.wharf.internal A", "NameError SOA(wharf.internal) 1s"),
            // Names below these exist.
            ("wharf.internal A", "NoError SOA(wharf.internal) 1s"),
            ("shop.wharf.internal A", "NoError SOA(wharf.internal) 1s"),
            ("_tcp.web.default.wharf.internal SRV", "NoError SOA(wharf.internal) 1s"),
            ("_udp.web.default.wharf.internal SRV", "NameError SOA(wharf.internal) 1s"),
        ],
    );
}

#[test]
fn ports_have_srv_records() {
    let db = "1.db.shop.wharf.internal=10.2.0.1 1s 2.db.shop.wharf.internal=10.2.0.2 1s \
              2.db.shop.wharf.internal=10.2.0.3 1s";
    let name = "_pg._tcp.db.shop.wharf.internal";
    let all = format!(
        "NoError {name}=1.db.shop.wharf.internal:5432 1s {name}=2.db.shop.wharf.internal:5432 1s + {db}"
    );
    check(
        UNKNOWN,
        &[
            ("_pg._tcp.db.shop.wharf.internal SRV", all.as_str()),
            (
                "_http._tcp.web SRV",
                "NoError _http._tcp.web=1.web.default.wharf.internal:80 1s + 1.web.default.wharf.internal=10.1.0.1 1s",
            ),
            (
                "_stats._udp.1.db.shop SRV",
                "NoError _stats._udp.1.db.shop=1.db.shop.wharf.internal:9 1s + 1.db.shop.wharf.internal=10.2.0.1 1s",
            ),
            ("_http._tcp.web A", "NoError SOA() 1s"),
            ("_http._udp.web SRV", "NameError SOA() 1s"),
            ("_other._tcp.web SRV", "NameError SOA() 1s"),
            ("web SRV", "NoError SOA() 1s"),
        ],
    );
}

#[test]
fn addresses_of_the_zone_have_names() {
    check(
        UNKNOWN,
        &[
            ("1.0.8.10.in-addr.arpa PTR", "NoError 1.0.8.10.in-addr.arpa=web.default.wharf.internal 5s"),
            ("3.0.2.10.in-addr.arpa PTR", "NoError 3.0.2.10.in-addr.arpa=2.db.shop.wharf.internal 1s"),
            ("3.0.2.10.in-addr.arpa A", "NoError SOA() 1s"),
            ("9.9.9.9.in-addr.arpa PTR", "forward"),
            ("2.10.in-addr.arpa PTR", "forward"),
            ("300.0.2.10.in-addr.arpa PTR", "forward"),
        ],
    );
    let [own, foreign, short] = [
        "3.0.0.0.2.0.a.0.0.0.0.0.0.0.0.0.0.0.0.0.6.6.2.7.1.6.8.6.7.7.d.f",
        "3.0.0.0.2.0.a.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2",
        "7.7.d.f",
    ]
    .map(|digits| format!("{digits}.ip6.arpa"));
    check(
        UNKNOWN,
        &[
            (&format!("{own} PTR"), &format!("NoError {own}=2.db.shop.wharf.internal 1s")),
            (&format!("{foreign} PTR"), "forward"),
            (&format!("{short} PTR"), "forward"),
        ],
    );
}

#[test]
fn queries_for_all_types_get_one_type() {
    check(
        UNKNOWN,
        &[
            ("web ANY", "NoError web=10.8.0.1 5s"),
            ("1.0.8.10.in-addr.arpa ANY", "NoError 1.0.8.10.in-addr.arpa=web.default.wharf.internal 5s"),
            ("wharf.internal SOA", "NoError SOA(wharf.internal) 1s"),
            ("web AXFR", "Refused"),
            ("example.com AXFR", "Refused"),
        ],
    );
}

#[test]
fn answers_repeat_the_spelling_of_the_question() {
    check(
        UNKNOWN,
        &[
            ("wEb A", "NoError wEb=10.8.0.1 5s"),
            ("WEB.Default.wHarf.Internal A", "NoError WEB.Default.wHarf.Internal=10.8.0.1 5s"),
            ("1.0.8.10.IN-addr.ARPA PTR", "NoError 1.0.8.10.IN-addr.ARPA=web.default.wharf.internal 5s"),
            ("Missing.WHARF.internal A", "NameError SOA(wharf.internal) 1s"),
        ],
    );
}

#[test]
fn addresses_rotate() {
    let first = |random| {
        let decision = decide(&zone(), UNKNOWN, &query("db.shop A"), Transport::Udp, random);
        describe(&decision).split(' ').nth(1).unwrap().to_owned()
    };
    assert_eq!([0, 1, 2, 3].map(first), ["1", "2", "3", "1"].map(|last| format!("db.shop=10.2.0.{last}")));
}

#[test]
fn addresses_with_an_ipv6_form_have_aaaa_records() {
    check(
        UNKNOWN,
        &[
            ("dual AAAA", "NoError dual=fd77:6861:7266::a08:6 5s"),
            ("dual A", "NoError dual=10.8.0.6 5s"),
            ("1.dual AAAA", "NoError 1.dual=fd77:6861:7266::a06:1 1s"),
            ("2.dual AAAA", "NoError SOA() 1s"),
            (
                "_http._tcp.1.dual SRV",
                "NoError _http._tcp.1.dual=1.dual.default.wharf.internal:80 1s + \
                 1.dual.default.wharf.internal=10.6.0.1 1s 1.dual.default.wharf.internal=fd77:6861:7266::a06:1 1s",
            ),
        ],
    );
}
