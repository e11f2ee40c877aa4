//! Replies: their header, their EDNS parameters, and their size.

use simple_dns::{CLASS, Packet, PacketFlag, QTYPE, RCODE, TYPE};

use super::{
    Transport,
    message::{
        self, AUTHENTIC_DATA, CHECKING_DISABLED, DNSSEC_OK, HEADER_LEN, Message, OPCODE, Question,
        RECURSION_AVAILABLE, RECURSION_DESIRED, RESPONSE, TRUNCATED, TYPE_OPT, read_u16, write_u16,
    },
    records::{Answer, spelled_name},
};

/// The largest UDP message that is sent or requested. It passes through all usual links without fragmentation.
pub const MAX_UDP_SIZE: u16 = 1232;
/// The largest UDP message for clients without EDNS.
const PLAIN_UDP_SIZE: u16 = 512;
const OPT_LEN: usize = 11;

/// The reason for an answer without records (RFC 1035, section 4.1.1; RFC 6891 for `BadVersion`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    FormatError = 1,
    ServerFailure = 2,
    NotImplemented = 4,
    Refused = 5,
    BadVersion = 16,
}

/// The meaning of a message that arrived from an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    Complete,
    /// The whole answer is available over TCP.
    Truncated,
    /// The upstream answered, but not in a usable way.
    Failed,
    /// The message answers another query, or is forged.
    Unrelated,
}

/// A parsed query, with all fields that affect its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    pub id: u16,
    pub flags: u16,
    pub question: Question,
    /// The question as bytes.
    pub question_bytes: Vec<u8>,
    pub transport: Transport,
    edns: Option<Edns>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Edns {
    udp_size: u16,
    /// The TTL field: the upper bits of the response code, the version and flags.
    ttl: u32,
}

impl Query {
    pub fn new(bytes: &[u8], message: Message, transport: Transport) -> Query {
        let edns = message.opt().map(|opt| Edns { udp_size: opt.class, ttl: opt.ttl });
        let question_bytes = bytes[HEADER_LEN..message.question.end].to_vec();
        let Message { id, flags, question, .. } = message;
        Query { id, flags, question, question_bytes, transport, edns }
    }

    pub fn edns_version(&self) -> u8 {
        self.edns.map_or(0, |edns| edns.ttl.to_be_bytes()[1])
    }

    /// The largest reply that the client accepts.
    pub fn max_reply_len(&self) -> usize {
        match (self.transport, self.edns) {
            (Transport::Tcp, _) => usize::from(u16::MAX),
            (Transport::Udp, None) => usize::from(PLAIN_UDP_SIZE),
            (Transport::Udp, Some(edns)) => usize::from(edns.udp_size.clamp(PLAIN_UDP_SIZE, MAX_UDP_SIZE)),
        }
    }

    /// Returns a reply without records.
    pub fn reject(&self, code: Code) -> Vec<u8> {
        let flags = reply_flags(self.flags) | code as u16 & message::RCODE;
        let mut reply = header(self.id, flags, 1);
        reply.extend(&self.question_bytes);
        self.add_opt(&mut reply, code as u32 >> 4);
        reply
    }

    /// Returns a reply with these records, or with as many as the client accepts.
    pub fn answer(&self, answer: Answer) -> Vec<u8> {
        let mut packet = Packet::new_reply(self.id);
        packet.set_flags(
            PacketFlag::from_bits_truncate(reply_flags(self.flags)) | PacketFlag::AUTHORITATIVE_ANSWER,
        );
        if answer.is_missing_name {
            *packet.rcode_mut() = RCODE::NameError;
        }
        let kind =
            QTYPE::try_from(self.question.kind).unwrap_or(QTYPE::TYPE(TYPE::Unknown(self.question.kind)));
        let name = spelled_name(&self.question);
        packet.questions.push(simple_dns::Question::new(name, kind, CLASS::IN.into(), false));
        packet.answers = answer.answers;
        packet.name_servers = answer.authority;
        packet.additional_records = answer.additional;
        let Ok(mut reply) = packet.build_bytes_vec_compressed() else {
            return self.reject(Code::ServerFailure);
        };
        // The class can be ANY.
        reply[HEADER_LEN..self.question.end].copy_from_slice(&self.question_bytes);
        self.add_opt(&mut reply, 0);
        truncate(reply, self.max_reply_len())
    }

    /// Returns the answer of an upstream for this client: `age_s` seconds old, with the client's id and spelling.
    pub fn forwarded_answer(&self, answer: &[u8], age_s: u32) -> Vec<u8> {
        let mut reply = answer.to_vec();
        write_u16(&mut reply, 0, self.id);
        set_flags(&mut reply, RECURSION_AVAILABLE);
        reply[HEADER_LEN..self.question.end].copy_from_slice(&self.question_bytes);
        if let Ok(message) = Message::parse(answer) {
            for record in message.records.iter().filter(|record| record.kind != TYPE_OPT) {
                let ttl = record.ttl.saturating_sub(age_s);
                reply[record.ttl_at..record.ttl_at + 4].copy_from_slice(&ttl.to_be_bytes());
            }
        }
        truncate(reply, self.max_reply_len())
    }

    /// Returns the query for an upstream. It has the client's question and flags, but none of its EDNS options, which
    /// are for one hop only, and would prevent clients from sharing an answer.
    pub fn for_upstream(&self, id: u16) -> Vec<u8> {
        let mut query = header(id, self.flags & (RECURSION_DESIRED | AUTHENTIC_DATA | CHECKING_DISABLED), 1);
        query.extend(&self.question_bytes);
        self.add_opt(&mut query, 0);
        query
    }

    /// Checks a message against the query that was sent with `id`.
    pub fn check_response(&self, id: u16, bytes: &[u8]) -> Response {
        let word = |at| read_u16(bytes, at).unwrap_or_default();
        if bytes.len() < HEADER_LEN || word(0) != id || word(2) & RESPONSE == 0 {
            return Response::Unrelated;
        }
        match Question::parse(bytes) {
            // Servers that reject a query as a whole can omit its question.
            _ if word(4) == 0 && word(2) & message::RCODE != 0 => Response::Failed,
            Some(question) if word(4) == 1 && question.is_same(&self.question) => {
                if word(2) & TRUNCATED != 0 {
                    Response::Truncated
                } else if Message::parse(bytes).is_ok() {
                    Response::Complete
                } else {
                    Response::Failed
                }
            }
            _ => Response::Unrelated,
        }
    }

    /// The key under which answers are shared: all that [`Query::for_upstream`] contains, ignoring the name's case.
    pub fn key(&self) -> Vec<u8> {
        let mut key = self.for_upstream(0);
        let name_end = self.question.end - 4;
        // The length bytes of labels are below the code of any letter, so lowercasing does not change them.
        key[HEADER_LEN..name_end].make_ascii_lowercase();
        key
    }

    /// Appends an OPT record if the client sent one (RFC 6891, section 6.1.1). `simple-dns` writes the fields of its
    /// TTL at other positions, and omits the flag for DNSSEC.
    fn add_opt(&self, message: &mut Vec<u8>, code: u32) {
        let Some(edns) = self.edns else { return };
        message.push(0);
        message.extend(TYPE_OPT.to_be_bytes());
        message.extend(MAX_UDP_SIZE.to_be_bytes());
        message.extend((code << 24 | edns.ttl & DNSSEC_OK).to_be_bytes());
        message.extend([0, 0]);
        let count = read_u16(message, 10).unwrap_or_default();
        write_u16(message, 10, count + 1);
    }
}

/// Returns a reply to a message that cannot be read: its header, and its question if that is readable.
pub fn reject_unread(bytes: &[u8], code: Code) -> Vec<u8> {
    let word = |at| read_u16(bytes, at).unwrap_or_default();
    let question = Question::parse(bytes).filter(|_| word(4) == 1);
    let mut reply = header(word(0), reply_flags(word(2)) | code as u16, question.is_some().into());
    reply.extend(question.iter().flat_map(|question| &bytes[HEADER_LEN..question.end]));
    reply
}

/// Drops records from the end until the message has at most `limit` bytes, and marks it as truncated.
///
/// Clients that do not repeat the query over TCP, such as older versions of musl, use the remaining records.
pub fn truncate(mut bytes: Vec<u8>, limit: usize) -> Vec<u8> {
    let Some(message) =
        Some(&bytes).filter(|bytes| bytes.len() > limit).and_then(|bytes| Message::parse(bytes).ok())
    else {
        return bytes;
    };
    let opt = message.opt().map(|opt| bytes[opt.ttl_at - 5..opt.ttl_at + 4].to_vec());
    let budget = limit - opt.as_ref().map_or(0, |_| OPT_LEN);
    let is_kept = |record: &&message::Record| record.data.end <= budget && record.kind != TYPE_OPT;
    let kept: Vec<_> = message.records.iter().take_while(is_kept).collect();
    let count = |section| kept.iter().filter(|record| record.section == section).count() as u16;
    for section in 1..=3 {
        write_u16(&mut bytes, 4 + 2 * section, count(section));
    }
    bytes.truncate(kept.last().map_or(message.question.end, |record| record.data.end));
    if let Some(opt) = opt {
        // Without the options, so that the length of the data is 0.
        bytes.extend(opt);
        bytes.extend([0, 0]);
        write_u16(&mut bytes, 10, count(3) + 1);
    }
    set_flags(&mut bytes, TRUNCATED);
    bytes
}

fn header(id: u16, flags: u16, questions: u16) -> Vec<u8> {
    [id, flags, questions, 0, 0, 0].iter().flat_map(|word| word.to_be_bytes()).collect()
}

/// Returns the flags of a reply, which repeat the opcode and the request flags of the query.
fn reply_flags(query: u16) -> u16 {
    RESPONSE | RECURSION_AVAILABLE | query & (OPCODE | RECURSION_DESIRED | CHECKING_DISABLED)
}

fn set_flags(message: &mut [u8], flags: u16) {
    let current = read_u16(message, 2).unwrap_or_default();
    write_u16(message, 2, current | flags);
}
