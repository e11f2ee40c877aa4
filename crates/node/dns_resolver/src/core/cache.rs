//! Caches the answers of upstream resolvers for as long as the TTLs of their records allow.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use super::message::{Message, RCODE, TRUNCATED, TYPE_OPT, TYPE_SOA};

/// Longer TTLs are capped at this value. The upstream is near and has a cache itself, so asking it again costs little.
const MAX_TTL_S: u32 = 300;
/// The cap for negative answers. It is low, because a name is often queried shortly before it is created.
const MAX_NEGATIVE_TTL_S: u32 = 60;

/// A cache with a limited number of answers and bytes. Times are relative to an arbitrary epoch.
#[derive(Debug)]
pub struct Cache {
    max_entries: usize,
    max_bytes: usize,
    bytes: usize,
    entries: HashMap<Arc<[u8]>, Entry>,
    /// The keys of all entries by the order in which they were stored.
    order: BTreeMap<u64, Arc<[u8]>>,
    next_number: u64,
}

#[derive(Debug)]
struct Entry {
    answer: Arc<[u8]>,
    /// The position in `order`.
    number: u64,
    stored_at: Duration,
    expires_at: Duration,
}

impl Cache {
    pub fn new(max_entries: usize, max_bytes: usize) -> Cache {
        Cache {
            max_entries,
            max_bytes,
            bytes: 0,
            entries: HashMap::new(),
            order: BTreeMap::new(),
            next_number: 0,
        }
    }

    /// Returns the answer and its age in seconds.
    pub fn get(&self, key: &[u8], now: Duration) -> Option<(Arc<[u8]>, u32)> {
        let entry = self.entries.get(key).filter(|entry| now < entry.expires_at)?;
        let age = now.saturating_sub(entry.stored_at).as_secs();
        Some((Arc::clone(&entry.answer), u32::try_from(age).unwrap_or(u32::MAX)))
    }

    /// Stores an answer if its TTLs allow it. A full cache evicts its oldest entries.
    pub fn insert(&mut self, key: &[u8], answer: &Arc<[u8]>, now: Duration) {
        let Some(ttl) = Message::parse(answer).ok().and_then(|message| ttl_s(&message, answer)) else {
            return;
        };
        self.remove(key);
        let key: Arc<[u8]> = key.into();
        let number = self.next_number;
        self.next_number += 1;
        self.bytes += key.len() + answer.len();
        self.order.insert(number, Arc::clone(&key));
        let expires_at = now + Duration::from_secs(ttl.into());
        self.entries.insert(key, Entry { answer: Arc::clone(answer), number, stored_at: now, expires_at });
        while self.entries.len() > self.max_entries || self.bytes > self.max_bytes {
            let Some((_, oldest)) = self.order.pop_first() else { return };
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some(entry) = self.entries.remove(key) {
            self.bytes -= key.len() + entry.answer.len();
            self.order.remove(&entry.number);
        }
    }
}

/// Returns for how many seconds an answer may be kept, or `None` if it may not be kept at all.
fn ttl_s(message: &Message, bytes: &[u8]) -> Option<u32> {
    let (no_error, missing_name) = (0, 3);
    let code = message.flags & RCODE;
    if message.flags & TRUNCATED != 0 || ![no_error, missing_name].contains(&code) {
        return None;
    }
    let records = || message.records.iter().filter(|record| record.kind != TYPE_OPT);
    let shortest = records().map(|record| record.ttl).min()?;
    let negative = records().find(|record| record.section == 2 && record.kind == TYPE_SOA).and_then(|soa| {
        // The last field limits how long a negative answer is kept (RFC 2308, section 5).
        let minimum = bytes.get(soa.data.clone())?.last_chunk().copied().map(u32::from_be_bytes)?;
        Some(minimum.min(MAX_NEGATIVE_TTL_S))
    });
    let is_negative = code == missing_name || !records().any(|record| record.section == 1);
    let limit = match negative {
        Some(limit) => limit,
        None if is_negative => return None,
        None => MAX_TTL_S,
    };
    Some(shortest.min(limit)).filter(|&ttl| ttl > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an answer for `x` with records as section, type, TTL and data.
    fn answer(flags: u16, records: &[(u8, u8, u32, &[u8])]) -> Arc<[u8]> {
        let count = |section| records.iter().filter(|record| record.0 == section).count() as u8;
        let [high, low] = flags.to_be_bytes();
        let mut bytes =
            vec![0, 1, high, low, 0, 1, 0, count(1), 0, count(2), 0, count(3), 1, b'x', 0, 0, 1, 0, 1];
        for (_, kind, ttl, data) in records {
            bytes.extend([0, 0, *kind, 0, 1]);
            bytes.extend(ttl.to_be_bytes());
            bytes.extend([0, data.len() as u8]);
            bytes.extend(*data);
        }
        bytes.into()
    }

    #[test]
    fn answers_are_kept_as_long_as_their_ttls_allow() {
        let (a, soa) = ([192, 0, 2, 1], [0, 0, 0, 0, 0, 20]);
        let check = |what: &str, answer: Arc<[u8]>, expected_s: u64| {
            let mut cache = Cache::new(10, 1000);
            let at = Duration::from_secs;
            cache.insert(b"x", &answer, at(100));
            let kept = (0..500).take_while(|age| cache.get(b"x", at(100 + age)).is_some()).count();
            assert_eq!(kept as u64, expected_s, "{what}");
            assert!(kept == 0 || cache.get(b"x", at(100)).unwrap().1 == 0, "{what}");
        };
        check("the shortest TTL", answer(0x8180, &[(1, 1, 30, &a), (1, 1, 40, &a)]), 30);
        check("additional records", answer(0x8180, &[(1, 1, 30, &a), (3, 1, 10, &a)]), 10);
        check("EDNS, whose TTL is none", answer(0x8180, &[(1, 1, 30, &a), (3, 41, 0, &[])]), 30);
        check("a long TTL", answer(0x8180, &[(1, 1, 86400, &a)]), 300);
        check("TTL 0", answer(0x8180, &[(1, 1, 0, &a)]), 0);
        check("a missing name", answer(0x8183, &[(2, 6, 900, &soa)]), 20);
        check("a missing name, SOA with a short TTL", answer(0x8183, &[(2, 6, 5, &soa)]), 5);
        check("a missing name, SOA with a long TTL", answer(0x8183, &[(2, 6, 900, &[0, 0, 9, 9])]), 60);
        check("a missing name without SOA", answer(0x8183, &[]), 0);
        check("no records of this type", answer(0x8180, &[(2, 6, 900, &soa)]), 20);
        check("a referral", answer(0x8180, &[(2, 2, 900, &[0])]), 0);
        check("a failure", answer(0x8182, &[(1, 1, 30, &a)]), 0);
        check("a truncated answer", answer(0x8380, &[(1, 1, 30, &a)]), 0);
    }

    #[test]
    fn entries_and_bytes_are_limited() {
        let answer = answer(0x8180, &[(1, 1, 30, &[192, 0, 2, 1])]);
        let check = |mut cache: Cache, expected: usize| {
            for key in 0..50_u8 {
                cache.insert(&[key], &answer, Duration::ZERO);
                cache.insert(&[key], &answer, Duration::ZERO);
            }
            let kept: Vec<u8> = (0..50).filter(|&key| cache.get(&[key], Duration::ZERO).is_some()).collect();
            assert_eq!(kept, (50 - expected as u8..50).collect::<Vec<_>>());
            assert_eq!(cache.bytes, expected * (1 + answer.len()));
            assert_eq!((cache.entries.len(), cache.order.len()), (expected, expected));
        };
        check(Cache::new(7, 1_000_000), 7);
        check(Cache::new(1_000_000, 5 * (1 + answer.len()) + 3), 5);
        check(Cache::new(10, 1), 0);
    }
}
