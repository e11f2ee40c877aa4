//! Dynamic updates (RFC 2136), signed with TSIG (RFC 8945).
//!
//! The signature of the answer is not checked: the CA finds out whether the record exists.

use std::{net::IpAddr, time::Duration};

use error_chain::chain;
use model::UpdateServer;
use ring::hmac;
use simple_dns::{
    CLASS, Name, OPCODE, Packet, Question, RCODE, ResourceRecord, TYPE, header_buffer,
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

pub(super) async fn change(
    server: &UpdateServer,
    record: &Record<'_>,
    change: Change,
    value: &str,
) -> Result<(), String> {
    let algorithm = match server.algorithm.as_str() {
        "hmac-sha256" => hmac::HMAC_SHA256,
        "hmac-sha384" => hmac::HMAC_SHA384,
        "hmac-sha512" => hmac::HMAC_SHA512,
        _ => return Err("the algorithm is none of hmac-sha256, hmac-sha384 and hmac-sha512".to_owned()),
    };
    let key = decode_key(&record.zone.secret).ok_or("the TSIG key is not base64; pass only the secret")?;
    let id = crate::random().map_err(|error| chain(&error))? as u16;
    let mut message = update(id, record, change, value).map_err(|error| chain(&error))?;
    sign(&mut message, server, &hmac::Key::new(algorithm, &key), clock::wall().0 / 1_000);
    let address = server.address.as_str();
    let sending = async {
        let stream = match address.contains(':') && address.parse::<IpAddr>().is_err() {
            true => TcpStream::connect(address).await,
            false => TcpStream::connect((address, PORT)).await,
        };
        exchange(stream?, &message).await
    };
    let answer = timeout(TIMEOUT, sending).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let answer = answer.map_err(|error| format!("{address} does not answer over TCP: {}", chain(&error)))?;
    match answer.get(..12).map(header_buffer::rcode) {
        Some(Ok(RCODE::NoError)) => Ok(()),
        Some(Ok(code)) => {
            Err(format!("{address} answers {code:?}: {}", explain(&answer, server, &record.zone.name)))
        }
        Some(Err(_)) | None => Err(format!("{address} is no name server")),
    }
}

/// Explains a refusal. A TSIG record is the last one, and ends with its error and its other data (RFC 8945, section 4.2).
fn explain(answer: &[u8], server: &UpdateServer, zone: &str) -> String {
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
            "it is not the primary server of a zone {zone}, or the key {key_name} may not update its TXT records"
        ),
    }
}

/// An update has its zone in the place of the question, and its changes in that of the name servers.
fn update(id: u16, record: &Record<'_>, change: Change, value: &str) -> simple_dns::Result<Vec<u8>> {
    let mut packet = Packet::new_query(id);
    *packet.opcode_mut() = OPCODE::Update;
    packet.questions.push(Question::new(
        Name::new(&record.zone.name)?,
        TYPE::SOA.into(),
        CLASS::IN.into(),
        false,
    ));
    let (class, ttl) = match change {
        Change::Add => (CLASS::IN, TTL_SECONDS),
        Change::Remove => (CLASS::NONE, 0),
    };
    let text = RData::TXT(TXT::new().with_string(value)?);
    packet.name_servers.push(ResourceRecord::new(Name::new(&record.name)?, class, ttl, text));
    packet.build_bytes_vec()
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
