//! Headers, EDNS and sizes.

use super::*;
use crate::core::{
    message::{Message, RCODE},
    reply::MAX_UDP_SIZE,
};

/// Appends an OPT record with this payload size and TTL field.
fn with_edns(mut query: Vec<u8>, udp_size: u16, ttl: u32) -> Vec<u8> {
    query.extend([0, 0, 41]);
    query.extend(udp_size.to_be_bytes());
    query.extend(ttl.to_be_bytes());
    query.extend([0, 0]);
    query[11] += 1;
    query
}

fn reply(message: &[u8], transport: Transport) -> Vec<u8> {
    match decide(&zone(), UNKNOWN, message, transport, 0) {
        Decision::Reply(reply) => reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn unusable_messages_are_rejected_or_ignored() {
    let changed = |at: usize, value: u8| {
        let mut message = query("web A");
        message[at] = value;
        message
    };
    let with_answer_flag = changed(2, 0x81);
    let two_opts = with_edns(with_edns(query("web A"), 1232, 0), 1232, 0);
    let cases = [
        ("an empty message", vec![], "ignore"),
        ("half a header", query("web A")[..11].to_vec(), "ignore"),
        ("a response", with_answer_flag, "ignore"),
        ("a header only", query("web A")[..12].to_vec(), "FormatError"),
        ("half a question", query("web A")[..15].to_vec(), "FormatError"),
        ("no question", changed(5, 0), "FormatError"),
        ("two questions", changed(5, 2), "FormatError"),
        ("a missing record", changed(11, 1), "FormatError"),
        ("bytes at the end", [query("web A"), vec![0]].concat(), "FormatError"),
        ("a compressed question", changed(12, 0xc0), "FormatError"),
        ("two OPT records", two_opts, "FormatError"),
        ("an update", changed(2, 5 << 3), "NotImplemented"),
        ("a malformed update", changed(2, 5 << 3)[..15].to_vec(), "NotImplemented"),
        ("a notification", changed(2, 4 << 3), "NotImplemented"),
        ("the class CHAOS", changed(20, 3), "Refused"),
        ("all classes", changed(20, 255), "NoError web=10.8.0.1 5s"),
    ];
    for (what, message, expected) in cases {
        assert_eq!(describe(&decide(&zone(), UNKNOWN, &message, Transport::Udp, 0)), expected, "{what}");
    }
}

#[test]
fn answers_have_edns_if_the_query_has() {
    let plain = reply(&query("web A"), Transport::Udp);
    assert!(Packet::parse(&plain).unwrap().opt().is_none());
    let dnssec_ok = 0x8000;
    let extended = reply(&with_edns(query("web A"), 4096, dnssec_ok), Transport::Udp);
    let opt = Message::parse(&extended).unwrap().opt().cloned().unwrap();
    assert_eq!((opt.class, opt.ttl), (MAX_UDP_SIZE, dnssec_ok));
}

#[test]
fn long_answers_are_truncated_over_udp_only() {
    let addresses =
        |reply: &[u8]| Message::parse(reply).unwrap().records.iter().filter(|r| r.kind == 1).count();
    let long = query("many A");
    for (message, limit, expected) in [
        (long.clone(), 512, 30),
        (with_edns(long.clone(), 100, 0), 512, 29),
        (with_edns(long.clone(), 1000, 0), 1000, 60),
        (with_edns(long.clone(), 4096, 0), 1232, 74),
    ] {
        let reply = reply(&message, Transport::Udp);
        assert!(reply.len() <= limit && reply.len() + 16 > limit, "{} of {limit} bytes", reply.len());
        assert_eq!(addresses(&reply), expected);
        assert!(Packet::parse(&reply).unwrap().has_flags(PacketFlag::TRUNCATION));
        assert_eq!(Message::parse(&reply).unwrap().opt().is_some(), message != long);
    }
    let whole = reply(&long, Transport::Tcp);
    assert_eq!(addresses(&whole), 100);
    assert!(!Packet::parse(&whole).unwrap().has_flags(PacketFlag::TRUNCATION));
}

#[test]
fn forwarded_queries_have_no_options_of_the_client() {
    let mut message = with_edns(query("Example.com A"), 4096, 0x8000);
    // A cookie (RFC 7873).
    let len = message.len();
    message[len - 1] = 12;
    message.extend([0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8]);
    let Decision::Forward(query) = decide(&zone(), UNKNOWN, &message, Transport::Udp, 0) else { panic!() };
    let sent = query.for_upstream(99);
    let parsed = Message::parse(&sent).unwrap();
    assert_eq!((parsed.id, parsed.flags), (99, 0x0100));
    assert!(parsed.question.is_same(&query.question));
    let opt = parsed.opt().unwrap();
    assert_eq!((opt.class, opt.ttl, opt.data.len()), (MAX_UDP_SIZE, 0x8000, 0));
    assert_eq!(parsed.flags & RCODE, 0);
}

#[test]
fn newer_versions_of_edns_are_rejected() {
    let reply = reply(&with_edns(query("web A"), 1232, 1 << 16), Transport::Udp);
    // The response code 16 has its upper bits in the OPT record (RFC 6891, section 6.1.3).
    let message = Message::parse(&reply).unwrap();
    assert_eq!((message.flags & RCODE, message.opt().unwrap().ttl), (0, 1 << 24));
}

/// `simple-dns` cannot read such messages, but writes them.
#[test]
fn questions_of_unknown_types_are_answered() {
    let reply = reply(&query("web 64999"), Transport::Udp);
    let message = Message::parse(&reply).unwrap();
    let sections: Vec<_> = message.records.iter().map(|record| (record.section, record.kind)).collect();
    assert_eq!((message.question.kind, message.flags & RCODE, sections), (64999, 0, vec![(2, 6)]));
}
