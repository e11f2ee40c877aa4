//! A reader of DNS messages that keeps them as bytes (RFC 1035, section 4).
//!
//! Forwarded answers must arrive with all their records, of whatever type, and questions of every type need an answer.
//! `simple-dns` rejects messages with types that it does not know, so it only writes the answers about services.
//! This reader finds the question and the boundaries of all records, and never follows a compression pointer.

use std::ops::Range;

/// The size of the header, and so the position of the question.
pub const HEADER_LEN: usize = 12;

/// The bits of the header's second word.
pub const RESPONSE: u16 = 0x8000;
pub const OPCODE: u16 = 0x7800;
pub const TRUNCATED: u16 = 0x0200;
pub const RECURSION_DESIRED: u16 = 0x0100;
pub const RECURSION_AVAILABLE: u16 = 0x0080;
pub const AUTHENTIC_DATA: u16 = 0x0020;
pub const CHECKING_DISABLED: u16 = 0x0010;
pub const RCODE: u16 = 0x000f;

/// The bit of an OPT record's TTL that requests DNSSEC records (RFC 3225).
pub const DNSSEC_OK: u32 = 0x8000;

pub const TYPE_A: u16 = 1;
pub const TYPE_SOA: u16 = 6;
pub const TYPE_PTR: u16 = 12;
pub const TYPE_AAAA: u16 = 28;
pub const TYPE_SRV: u16 = 33;
pub const TYPE_OPT: u16 = 41;
pub const TYPE_IXFR: u16 = 251;
pub const TYPE_AXFR: u16 = 252;
pub const TYPE_ANY: u16 = 255;
pub const CLASS_IN: u16 = 1;
pub const CLASS_ANY: u16 = 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the DNS message is malformed")]
pub struct Malformed;

/// A message with exactly one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub id: u16,
    pub flags: u16,
    pub question: Question,
    /// The records of all sections, in their order in the message.
    pub records: Vec<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The name as it was spelled, without the root.
    pub labels: Vec<Vec<u8>>,
    /// The record type in question.
    pub kind: u16,
    pub class: u16,
    /// The position after the question.
    pub end: usize,
}

/// The position and the fixed fields of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The section: 1 for answers, 2 for authority, 3 for additional records, as their counts in the header.
    pub section: usize,
    pub kind: u16,
    /// The class; for an OPT record the UDP payload size.
    pub class: u16,
    pub ttl: u32,
    /// The position of the TTL's four bytes.
    pub ttl_at: usize,
    pub data: Range<usize>,
}

impl Message {
    /// Reads a whole message. Bytes after the last record are an error.
    pub fn parse(bytes: &[u8]) -> Result<Message, Malformed> {
        let word = |at: usize| read_u16(bytes, at).ok_or(Malformed);
        let (id, flags) = (word(0)?, word(2)?);
        if word(4)? != 1 {
            return Err(Malformed);
        }
        let question = Question::parse(bytes).ok_or(Malformed)?;
        let (mut at, mut records) = (question.end, Vec::new());
        for section in 1..=3 {
            for _ in 0..word(4 + 2 * section)? {
                let record = Record::parse(bytes, at, section).ok_or(Malformed)?;
                at = record.data.end;
                records.push(record);
            }
        }
        let opt_records = records.iter().filter(|record| record.kind == TYPE_OPT).count();
        if at != bytes.len() || opt_records > 1 {
            return Err(Malformed);
        }
        Ok(Message { id, flags, question, records })
    }

    /// The OPT record, which carries the parameters of EDNS (RFC 6891).
    pub fn opt(&self) -> Option<&Record> {
        self.records.iter().find(|record| record.kind == TYPE_OPT)
    }
}

impl Question {
    /// Reads the question after the header. Its name is the first of the message, so it cannot be compressed.
    pub fn parse(bytes: &[u8]) -> Option<Question> {
        let (mut at, mut labels) = (HEADER_LEN, Vec::new());
        loop {
            let len = usize::from(*bytes.get(at)?);
            at += 1;
            match len {
                0 => break,
                1..=63 => labels.push(bytes.get(at..at + len)?.to_vec()),
                _ => return None,
            }
            at += len;
        }
        let is_too_long = at - HEADER_LEN > 255;
        let question =
            Question { labels, kind: read_u16(bytes, at)?, class: read_u16(bytes, at + 2)?, end: at + 4 };
        (!is_too_long).then_some(question)
    }

    /// Whether two questions are equal, ignoring the case of the name.
    pub fn is_same(&self, other: &Question) -> bool {
        let same_name = self.labels.len() == other.labels.len()
            && self.labels.iter().zip(&other.labels).all(|(a, b)| a.eq_ignore_ascii_case(b));
        same_name && self.kind == other.kind && self.class == other.class
    }
}

impl Record {
    fn parse(bytes: &[u8], start: usize, section: usize) -> Option<Record> {
        let at = skip_name(bytes, start)?;
        let ttl = u32::from(read_u16(bytes, at + 4)?) << 16 | u32::from(read_u16(bytes, at + 6)?);
        let data_at = at + 10;
        let data = data_at..data_at + usize::from(read_u16(bytes, at + 8)?);
        bytes.get(data.clone())?;
        let kind = read_u16(bytes, at)?;
        // The owner of an OPT record is the root, which takes one byte.
        let is_valid = kind != TYPE_OPT || at == start + 1;
        is_valid.then_some(Record {
            section,
            kind,
            class: read_u16(bytes, at + 2)?,
            ttl,
            ttl_at: at + 4,
            data,
        })
    }
}

/// Returns the position after a name, which ends with the root or with a pointer to an earlier name.
fn skip_name(bytes: &[u8], start: usize) -> Option<usize> {
    let mut at = start;
    loop {
        match usize::from(*bytes.get(at)?) {
            0 => return Some(at + 1),
            len @ 1..=63 => at += 1 + len,
            0xc0.. => {
                let target = usize::from(read_u16(bytes, at)? & 0x3fff);
                return (HEADER_LEN..start).contains(&target).then_some(at + 2);
            }
            _ => return None,
        }
    }
}

pub fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

pub fn write_u16(bytes: &mut [u8], at: usize, value: u16) {
    bytes[at..at + 2].copy_from_slice(&value.to_be_bytes());
}
