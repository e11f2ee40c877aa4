//! A member: a server in the Raft configuration, with its name, address and desired part.
//!
//! This is the desired state. The current voters are in the Raft configuration, which the leader reconciles with it.

use crate::{MemberId, Name, Timestamp};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    pub name: Name,
    /// The address, with port, at which other servers reach this one.
    pub address: String,
    /// Addresses that the server has found out itself: its public one behind NAT, or a new one.
    pub other_addresses: Vec<String>,
    pub part: MemberPart,
    /// When the member was given this part.
    pub since: Timestamp,
}

impl Member {
    pub const MAX_OTHER_ADDRESSES: usize = 4;

    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        [&self.address].into_iter().chain(&self.other_addresses)
    }

    /// Returns all addresses with commas between them, which is the form for connecting.
    pub fn candidates(&self) -> String {
        Vec::from_iter(self.addresses().map(String::as_str)).join(",")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberPart {
    /// Becomes a voter as soon as it has caught up with the log.
    Voter,
    /// Receives the log without a vote.
    Learner,
    /// Removed from the cluster. The record stays, so that the server can be informed and its id is not reused.
    Removed,
}
