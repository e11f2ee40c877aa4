//! Dynamic updates (RFC 2136), signed with TSIG (RFC 8945).
//!
//! The signatures of answers are not checked, and queries have none. A forged answer cannot choose the data of a record.

use std::{net::IpAddr, time::Duration};

use dns_planner::records::{self, Data, Edit, mark_name};
use error_chain::chain;
use model::{DnsZone, HostName, UpdateServer};
use ring::hmac;
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, Question, RCODE, ResourceRecord, TYPE, header_buffer,
    rdata::{RData, TXT},
};
use tokio::{net::TcpStream, time::timeout};

use super::{
    Change, Record, TTL_SECONDS, decode_key,
    lookup::{PORT, exchange},
};
use crate::clock;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The accepted difference between the clocks.
const FUDGE_SECONDS: u16 = 300;
/// The types of the records of routes.
const KINDS: &str = "A, AAAA and TXT";

pub(super) async fn change(
    server: &UpdateServer,
    record: &Record<'_>,
    change: Change,
    value: &str,
) -> Result<(), String> {
    let (class, ttl) = match change {
        Change::Add => (CLASS::IN, TTL_SECONDS),
        Change::Remove => (CLASS::NONE, 0),
    };
    let name = Name::new(&record.name).map_err(|error| chain(&error))?;
    let changes = vec![ResourceRecord::new(name, class, ttl, text(value)?)];
    update(server, record.zone, Vec::new(), changes, "TXT").await.map(drop)
}

/// Returns the A, AAAA and CNAME records of a name, and the TXT records of its mark.
pub(super) async fn records(
    server: &UpdateServer,
    zone: &DnsZone,
    name: &HostName,
) -> Result<Vec<records::Record>, String> {
    let (mark, name) = (mark_name(name), name.as_str());
    let (v4, v6, mut marks) = tokio::try_join!(
        query(server, name, TYPE::A),
        query(server, name, TYPE::AAAA),
        query(server, &mark, TYPE::TXT)
    )?;
    marks.retain(|it| matches!(it.data, Data::Text(_)));
    let mut found = [v4, v6].concat();
    found.dedup();
    // A wildcard answers queries for other names, but does not count for the prerequisites of an update.
    let absence = [TYPE::A, TYPE::AAAA, TYPE::CNAME]
        .map(|kind| ResourceRecord::new(Name::new_unchecked(name), CLASS::NONE, 0, RData::Empty(kind)));
    if !found.is_empty() && update(server, zone, absence.into(), Vec::new(), KINDS).await? {
        found.clear();
    }
    Ok([found, marks].concat())
}

/// Executes all edits in one transaction.
pub(super) async fn edit(
    server: &UpdateServer,
    zone: &DnsZone,
    name: &HostName,
    edits: &[Edit],
) -> Result<(), String> {
    let (mark, mut changes) = (mark_name(name), Vec::new());
    for edit in edits {
        let (record, classes) = match edit {
            Edit::Add(record) => (record, &[CLASS::IN][..]),
            Edit::SetTtl(record) => (record, &[CLASS::NONE, CLASS::IN][..]),
            Edit::Remove(record) => (record, &[CLASS::NONE][..]),
        };
        let (name, data) = match &record.data {
            Data::Address(IpAddr::V4(address)) => (name.as_str(), RData::A((*address).into())),
            Data::Address(IpAddr::V6(address)) => (name.as_str(), RData::AAAA((*address).into())),
            Data::Alias(target) => (name.as_str(), RData::CNAME(Name::new_unchecked(target).into())),
            Data::Text(value) => (mark.as_str(), text(value)?),
        };
        changes.extend(classes.iter().map(|class| {
            let ttl = if *class == CLASS::IN { record.ttl_seconds } else { 0 };
            ResourceRecord::new(Name::new_unchecked(name), *class, ttl, data.clone())
        }));
    }
    update(server, zone, Vec::new(), changes, KINDS).await.map(drop)
}

fn text(value: &str) -> Result<RData<'_>, String> {
    TXT::new().with_string(value).map(RData::TXT).map_err(|error| chain(&error))
}

/// Returns the records of the name itself, without those of its alias.
async fn query(server: &UpdateServer, name: &str, kind: TYPE) -> Result<Vec<records::Record>, String> {
    let message = packet(name, kind)?.build_bytes_vec().map_err(|error| chain(&error))?;
    let bytes = send(&server.address, &message).await?;
    let is_valid = |answer: &Packet<'_>| {
        answer.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)
            && matches!(answer.rcode(), RCODE::NoError | RCODE::NameError)
    };
    let answer = Packet::parse(&bytes).ok().filter(is_valid).ok_or_else(|| {
        format!(
            "{} gives no authoritative answer for {name}; it has to allow queries of the servers",
            server.address
        )
    })?;
    let own = answer.answers.into_iter().filter(|record| record.name.to_string().eq_ignore_ascii_case(name));
    let read = |record: ResourceRecord<'_>| {
        let data = match record.rdata {
            RData::A(it) => Data::Address(IpAddr::V4(it.address.into())),
            RData::AAAA(it) => Data::Address(IpAddr::V6(it.address.into())),
            RData::CNAME(target) => Data::Alias(target.0.to_string().to_ascii_lowercase()),
            RData::TXT(text) => Data::Text(text.try_into().ok()?),
            _ => return None,
        };
        Some(records::Record { data, ttl_seconds: record.ttl, is_proxied: false, id: String::new() })
    };
    Ok(own.filter_map(read).collect())
}

/// Returns `false` if records exist whose absence is a prerequisite. `kinds` names the types of records for errors.
///
/// An update has its zone in the place of the question, its prerequisites in that of the answers, and its changes in
/// that of the name servers.
async fn update<'a>(
    server: &UpdateServer,
    zone: &'a DnsZone,
    prerequisites: Vec<ResourceRecord<'a>>,
    changes: Vec<ResourceRecord<'a>>,
    kinds: &str,
) -> Result<bool, String> {
    let algorithm = match server.algorithm.as_str() {
        "hmac-sha256" => hmac::HMAC_SHA256,
        "hmac-sha384" => hmac::HMAC_SHA384,
        "hmac-sha512" => hmac::HMAC_SHA512,
        _ => return Err("the algorithm is none of hmac-sha256, hmac-sha384 and hmac-sha512".to_owned()),
    };
    let key = decode_key(&zone.secret).ok_or("the TSIG key is not base64; pass only the secret")?;
    let mut packet = packet(&zone.name, TYPE::SOA)?;
    *packet.opcode_mut() = OPCODE::Update;
    (packet.answers, packet.name_servers) = (prerequisites, changes);
    let mut message = packet.build_bytes_vec().map_err(|error| chain(&error))?;
    sign(&mut message, server, &hmac::Key::new(algorithm, &key), clock::wall().0 / 1_000);
    let address = server.address.as_str();
    let answer = send(address, &message).await?;
    match answer.get(..12).map(header_buffer::rcode) {
        Some(Ok(RCODE::NoError)) => Ok(true),
        Some(Ok(RCODE::YXRRSET)) => Ok(false),
        Some(Ok(code)) => {
            Err(format!("{address} answers {code:?}: {}", explain(&answer, server, &zone.name, kinds)))
        }
        Some(Err(_)) | None => Err(format!("{address} is no name server")),
    }
}

fn packet(name: &str, kind: TYPE) -> Result<Packet<'_>, String> {
    let mut packet = Packet::new_query(crate::random().map_err(|error| chain(&error))? as u16);
    packet.questions.push(Question::new(Name::new_unchecked(name), kind.into(), CLASS::IN.into(), false));
    Ok(packet)
}

async fn send(address: &str, message: &[u8]) -> Result<Vec<u8>, String> {
    let sending = async {
        let stream = match address.contains(':') && address.parse::<IpAddr>().is_err() {
            true => TcpStream::connect(address).await,
            false => TcpStream::connect((address, PORT)).await,
        };
        exchange(stream?, message).await
    };
    let answer = timeout(TIMEOUT, sending).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    answer.map_err(|error| format!("{address} does not answer over TCP: {}", chain(&error)))
}

/// Explains a refusal. A TSIG record is the last one, and ends with its error and its other data (RFC 8945, section 4.2).
fn explain(answer: &[u8], server: &UpdateServer, zone: &str, kinds: &str) -> String {
    const BADSIG: u8 = 16;
    const BADKEY: u8 = 17;
    const BADTIME: u8 = 18;
    let UpdateServer { key_name, algorithm, .. } = server;
    match answer {
        [.., 0, BADSIG, 0, 0] => format!("the secret of the key {key_name} is wrong"),
        [.., 0, BADKEY, 0, 0] => format!(
            "it has no key {key_name} with {algorithm} that may update {zone}; check the name, the algorithm, and its access list"
        ),
        [.., 0, BADTIME, 0, 6, _, _, _, _, _, _] => {
            format!("the clocks differ by more than {FUDGE_SECONDS} s")
        }
        _ => format!(
            "it is not the primary server of a zone {zone}, or the key {key_name} may not update its {kinds} records"
        ),
    }
}

/// Appends the only additional record of a message (RFC 8945, sections 4.2 and 4.3.3).
fn sign(message: &mut Vec<u8>, server: &UpdateServer, key: &hmac::Key, unix_seconds: u64) {
    const TYPE_TSIG: &[u8] = &[0, 250];
    const CLASS_ANY_AND_TTL: &[u8] = &[0, 255, 0, 0, 0, 0];
    const NO_ERROR_OR_OTHER_DATA: &[u8] = &[0; 4];
    const ADDITIONAL_COUNT: usize = 11;
    let sized = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
    let name = encode_name(&server.key_name);
    let method =
        [&encode_name(&server.algorithm), &unix_seconds.to_be_bytes()[2..], &FUDGE_SECONDS.to_be_bytes()]
            .concat();
    let mac =
        hmac::sign(key, &[&message[..], &name, CLASS_ANY_AND_TTL, &method, NO_ERROR_OR_OTHER_DATA].concat());
    let data = [&method[..], &sized(mac.as_ref()), &message[..2], NO_ERROR_OR_OTHER_DATA].concat();
    message.extend([&name[..], TYPE_TSIG, CLASS_ANY_AND_TTL, &sized(&data)].concat());
    message[ADDITIONAL_COUNT] = 1;
}

fn encode_name(name: &str) -> Vec<u8> {
    name.split('.')
        .chain([""])
        .flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes()))
        .collect()
}
