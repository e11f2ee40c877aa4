//! The records of the history, and their format in files.
//!
//! A file is a sequence of frames: the length and the CRC-32 of a [`Record`], four bytes each in network order, and then
//! the record as a protobuf message. Readers stop at the first damaged frame. Fields may only be added.

use std::{collections::BTreeMap, io::Read};

use bytes::Bytes;
use prost::Message;
use proto::v1::HistorySample;
use sha2::{Digest as _, Sha256};

/// Identifies a service with a fixed size.
pub(crate) type Key = u64;
/// The key of the whole host.
pub(crate) const HOST: Key = 0;

const MAX_RECORD_BYTES: u32 = 8 << 20;

pub(crate) fn key_of(namespace: &str, name: &str) -> Key {
    hash(&format!("{namespace}/{name}"))
}

/// Returns a cryptographic hash, so that nobody can choose a name that reads the history of another namespace.
pub(crate) fn hash(text: &str) -> u64 {
    Sha256::digest(text).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

/// The readings of the host's clocks at one time, from which the next agent computes the age of a record.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Moment {
    /// The hash of the boot id.
    #[prost(fixed64, tag = "1")]
    pub(super) boot: u64,
    #[prost(uint64, tag = "2")]
    pub(super) uptime_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(super) wall_ms: u64,
}

/// The averages of the host and its active services over some time.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    /// In the time of the history, which never goes back.
    #[prost(uint64, tag = "1")]
    pub(super) end_ms: u64,
    #[prost(uint64, tag = "2")]
    span_ms: u64,
    /// The clocks at the end.
    #[prost(message, required, tag = "3")]
    pub(super) at: Moment,
    #[prost(fixed64, repeated, tag = "4")]
    keys: Vec<Key>,
    /// An encoded [`HistorySample`] for each key. A request decodes only the one that it needs.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    samples: Vec<Bytes>,
}

impl Record {
    pub(super) fn new(
        end_ms: u64,
        span_ms: u64,
        at: Moment,
        samples: impl IntoIterator<Item = (Key, HistorySample)>,
    ) -> Record {
        let encode = |(key, sample): (Key, HistorySample)| (key, Bytes::from(sample.encode_to_vec()));
        let (keys, samples) = samples.into_iter().map(encode).unzip();
        Record { end_ms, span_ms, at, keys, samples }
    }

    pub(super) fn start_ms(&self) -> u64 {
        self.end_ms.saturating_sub(self.span_ms)
    }

    /// Returns the sample of a service or of [`HOST`]. A service without responses has a traffic of 0 if a proxy ran.
    pub(super) fn sample(&self, key: Key) -> HistorySample {
        let stored = |key| {
            let (_, bytes) = self.keys.iter().zip(&self.samples).find(|(own, _)| **own == key)?;
            HistorySample::decode(bytes.clone()).ok()
        };
        let mut sample = stored(key).unwrap_or_default();
        if stored(HOST).is_some_and(|host| host.traffic.is_some()) {
            sample.traffic.get_or_insert_default();
        }
        sample
    }

    pub(super) fn to_frame(&self) -> Vec<u8> {
        let body = self.encode_to_vec();
        [&(body.len() as u32).to_be_bytes()[..], &crc32fast::hash(&body).to_be_bytes(), &body].concat()
    }

    /// Returns the next record and the length of its frame. `None` at the end, and at a damaged frame.
    pub(super) fn read(from: &mut impl Read) -> Option<(Record, u64)> {
        let mut number = || {
            let mut bytes = [0; 4];
            from.read_exact(&mut bytes).ok().map(|()| u32::from_be_bytes(bytes))
        };
        let (length, checksum) = (number()?, number()?);
        // After a power failure, a file can end with zeros, which have a valid checksum.
        let mut body =
            vec![0; Some(length).filter(|length| (1..=MAX_RECORD_BYTES).contains(length))? as usize];
        from.read_exact(&mut body).ok().filter(|()| crc32fast::hash(&body) == checksum)?;
        Some((Record::decode(Bytes::from(body)).ok()?, 8 + u64::from(length)))
    }
}

/// Combines consecutive records into ones of about `interval_ms`. Gaps remain.
pub(super) fn coarsen(records: impl Iterator<Item = Record>, interval_ms: u64) -> Vec<Record> {
    let (mut coarse, mut group) = (Vec::new(), Vec::<Record>::new());
    for record in records {
        let continues = |last: &Record| {
            last.end_ms == record.start_ms() && last.end_ms / interval_ms == record.end_ms / interval_ms
        };
        if !group.last().is_some_and(continues) {
            coarse.extend(average(&std::mem::take(&mut group)));
        }
        group.push(record);
    }
    coarse.extend(average(&group));
    coarse
}

fn average(group: &[Record]) -> Option<Record> {
    let last = group.last()?;
    let span_ms = last.end_ms - group.first()?.start_ms();
    let mut sums: BTreeMap<Key, HistorySample> = BTreeMap::new();
    for record in group {
        for (key, bytes) in record.keys.iter().zip(&record.samples) {
            let sample = HistorySample::decode(bytes.clone()).unwrap_or_default();
            sums.entry(*key).or_default().add(&sample, record.span_ms as f32 / span_ms.max(1) as f32);
        }
    }
    Some(Record::new(last.end_ms, span_ms, last.at, sums))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read_all(mut bytes: &[u8]) -> Vec<Record> {
        std::iter::from_fn(|| Some(Record::read(&mut bytes)?.0)).collect()
    }

    proptest! {
        #[test]
        fn damage_loses_only_the_records_from_there_on(
            times: [(u64, u64, Key); 4],
            at: prop::sample::Index,
            flipped in 1..=u8::MAX,
        ) {
            let records = times.map(|(end_ms, span_ms, key)| {
                Record::new(end_ms, span_ms, Moment::default(), [(key, HistorySample::default())])
            });
            let mut bytes: Vec<u8> = records.iter().flat_map(Record::to_frame).collect();
            prop_assert_eq!(&read_all(&bytes), &records);
            let at = at.index(bytes.len());
            let before = read_all(&bytes[..at]);
            prop_assert!(records.starts_with(&before) && before.len() < records.len());
            bytes[at] ^= flipped;
            prop_assert_eq!(read_all(&bytes), before);
        }

        #[test]
        fn any_content_with_a_valid_checksum_can_be_used(body: Vec<u8>, end_ms: u64, span_ms: u64, zeros in 0..64_usize) {
            let record = Record { end_ms, span_ms, keys: vec![HOST, 1], samples: vec![body.into()], ..Record::default() };
            let read = read_all(&[record.to_frame(), vec![0; zeros]].concat());
            prop_assert_eq!(read.len(), 1);
            prop_assert_eq!(coarsen(read.into_iter(), 1_000)[0].sample(1).usage, None);
        }
    }
}
