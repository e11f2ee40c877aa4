//! Conversions of consensus members, as stored in the log and in snapshots.

use model::{Member, MemberId, Timestamp};

use crate::{table, v1};

table::conversions! {
    Member as v1::Member {
        id: newtype(MemberId),
        name: parsed,
        address: same,
        other_addresses: same,
        part: value(v1::MemberPart),
        since as since_unix_ms: newtype(Timestamp),
    }
}

table::enums! {
    MemberPart { Voter, Learner, Removed }
}
