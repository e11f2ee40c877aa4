//! Merges the pages of several audit logs by time. Pure.
//!
//! The cursor has a position for each server, so paging neither loses nor repeats entries, whatever their clocks say.

use std::collections::{BTreeMap, VecDeque};

use model::MemberId;
use proto::v1::{self, list_audit_response::Unread};
use tonic::Status;

use crate::{
    access::audit::read::{MAX_PAGE_BYTES, Position},
    grpc_errors::invalid,
};

/// The position of a server that has no older entries.
const END: &str = "end";
/// The position of a server that gave no page. It is not asked again, so that it delays one page only.
pub(super) const UNREAD: &str = "unread";

/// The positions in the logs of the servers, as `ID-POSITION_ID-POSITION`. Others begin with their newest entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor(BTreeMap<u64, String>);

pub(super) fn invalid_cursor() -> Status {
    invalid("the position in the audit log is invalid; begin again with the newest entries")
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Result<Cursor, Status> {
        let one = |part: &str| {
            let (id, position) = part.split_once('-')?;
            let is_valid = [END, UNREAD].contains(&position) || position.parse::<Position>().is_ok();
            Some((u64::from_str_radix(id, 16).ok()?, is_valid.then(|| position.to_owned())?))
        };
        text.split_terminator('_').map(one).collect::<Option<_>>().map(Cursor).ok_or_else(invalid_cursor)
    }

    /// Returns the value of `before` for a server, or `None` if it has no older entries.
    pub(super) fn of(&self, server: MemberId) -> Option<String> {
        Some(self.0.get(&server.0).cloned().unwrap_or_default()).filter(|position| position != END)
    }

    fn text(&self) -> String {
        self.0.iter().map(|(id, position)| format!("{id:x}-{position}")).collect::<Vec<_>>().join("_")
    }
}

pub(super) struct ServerPage {
    pub(super) id: MemberId,
    pub(super) name: String,
    /// The error says why the server gave no page.
    pub(super) page: Result<v1::ListAuditResponse, String>,
}

/// The part of a server's page that is not merged yet.
struct Rest {
    id: MemberId,
    name: String,
    entries: VecDeque<v1::AuditEntry>,
    older: String,
    searched_to_unix_ms: u64,
}

impl Rest {
    /// The latest time that the next entry of the server can have; `None` at the end of its log.
    fn next_unix_ms(&self) -> Option<u64> {
        let unsearched = (!self.older.is_empty()).then_some(self.searched_to_unix_ms);
        self.entries.front().map(|entry| entry.unix_ms).or(unsearched)
    }
}

pub(super) fn merge(pages: Vec<ServerPage>, mut cursor: Cursor, limit: usize) -> v1::ListAuditResponse {
    let (mut merged, mut rests, mut bytes) = (v1::ListAuditResponse::default(), Vec::new(), 0);
    for ServerPage { id, name, page } in pages {
        match page {
            Ok(v1::ListAuditResponse { entries, older, searched_to_unix_ms, unread: _ }) => {
                rests.push(Rest { id, name, entries: entries.into(), older, searched_to_unix_ms });
            }
            Err(reason) => {
                cursor.0.insert(id.0, UNREAD.to_owned());
                merged.unread.push(Unread { server: name, reason });
            }
        }
    }
    // The page also ends where the search of a server has stopped, because its next entry may be the newest.
    while merged.entries.len() < limit
        && bytes < MAX_PAGE_BYTES
        && let Some(rest) = rests.iter_mut().max_by_key(|rest| (rest.next_unix_ms(), rest.entries.len()))
        && let Some(mut entry) = rest.entries.pop_front()
    {
        cursor.0.insert(rest.id.0, std::mem::take(&mut entry.older));
        bytes += entry.json.len();
        merged.entries.push(v1::AuditEntry { server: rest.name.clone(), ..entry });
    }
    for rest in rests.iter().filter(|rest| rest.entries.is_empty()) {
        cursor.0.insert(rest.id.0, if rest.older.is_empty() { END.to_owned() } else { rest.older.clone() });
    }
    if let Some(unix_ms) = rests.iter().filter_map(Rest::next_unix_ms).max() {
        (merged.older, merged.searched_to_unix_ms) = (cursor.text(), unix_ms);
    }
    merged
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The page of a server that searches at most five entries, and selects those with an even time.
    fn page_of(log: &[u64], before: &str, limit: usize) -> v1::ListAuditResponse {
        let end = before.split_once('.').map_or(log.len(), |(_, end)| end.parse().unwrap());
        let mut page = v1::ListAuditResponse::default();
        for at in (0..end).rev() {
            let (unix_ms, older) = (log[at], format!("0.{at}"));
            if unix_ms % 2 == 0 {
                page.entries.push(v1::AuditEntry { unix_ms, older: older.clone(), ..Default::default() });
            }
            if page.entries.len() == limit || end - at == 5 {
                return v1::ListAuditResponse { older, searched_to_unix_ms: unix_ms, ..page };
            }
        }
        page
    }

    proptest! {
        #[test]
        fn pages_have_each_entry_once_in_order_and_name_a_silent_server(
            mut logs in prop::collection::vec(prop::collection::vec(0..30u64, 0..25), 1..4),
            limit in 1..8usize,
        ) {
            logs.iter_mut().for_each(|log| log.sort_unstable());
            let (mut found, mut before) = (Vec::new(), String::new());
            loop {
                let cursor = Cursor::parse(&before).unwrap();
                let ask = |(id, log): (u64, &Vec<u64>)| {
                    let page = Ok(page_of(log, &cursor.of(MemberId(id))?, limit));
                    Some(ServerPage { id: MemberId(id), name: String::new(), page })
                };
                let silent = ServerPage { id: MemberId(9), name: "gone".into(), page: Err("silent".into()) };
                let pages = (0..).zip(&logs).filter_map(ask).chain([silent]).collect();
                let page = merge(pages, cursor, limit);
                prop_assert!(page.entries.len() <= limit && page.unread[0].server == "gone");
                found.extend(page.entries.iter().map(|entry| entry.unix_ms));
                if page.older.is_empty() {
                    break;
                }
                prop_assert_ne!(&before, &page.older);
                before = page.older;
            }
            let mut expected: Vec<u64> = logs.concat().into_iter().filter(|time| time % 2 == 0).collect();
            expected.sort_unstable_by(|a, b| b.cmp(a));
            prop_assert_eq!(found, expected);
        }
    }
}
