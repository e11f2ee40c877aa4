//! Membership changes. Users add servers with empty disks, promote, demote and remove servers, and transfer the
//! leadership. Servers can also lose their disks, and never return with their old ids. Users remove such servers at the
//! end, because other membership changes may have to wait for this.

use manager::{Event, MemberError, MemberRequest, RequestId};
use model::{MemberId, MemberPart, Millis, Name};

use crate::{
    bug::Bug,
    check::effects::Sent,
    disk::SimDisk,
    plan::{MembershipRequest, UserRequest, name},
    server::Server,
    world::{SimEvent, World},
};

/// The time after which users notice a lost server. They check which servers are alive before they promote or demote
/// one. A loss during such a change is unforeseeable, and could cost the quorum.
const LOSS_NOTICED_AFTER: Millis = Millis(5_000);

/// Returns the name and address of a server.
pub(crate) fn name_and_address(server: usize) -> (Name, String) {
    (name(&format!("server-{server}")), format!("192.0.2.{}:7410", 100 + server))
}

impl World {
    pub(crate) fn user_changes_members(
        &mut self,
        server: usize,
        planned: usize,
        attempt: u32,
        what: MembershipRequest,
    ) {
        let of_known = !matches!(
            what,
            MembershipRequest::Join | MembershipRequest::JoinAsLearner | MembershipRequest::Transfer(_)
        );
        if of_known && self.cx.now < self.users.sees_losses_at {
            return self.cx.at(self.users.sees_losses_at, SimEvent::UserAsks { planned, attempt });
        }
        if self.named_server(planned, what).is_some_and(|named| self.backups.has_replaced(named)) {
            return;
        }
        let member = |server: usize| MemberId(server as u64 + 1);
        let part = |server, part| MemberRequest::SetPart { member: member(server), part };
        let request = match what {
            MembershipRequest::Introduce(server) => self.add_request(server, MemberPart::Voter),
            MembershipRequest::Announce(server) if !self.servers[server].is_up() => return,
            MembershipRequest::Announce(server) => {
                let (name, address) = name_and_address(server);
                MemberRequest::Announce {
                    id: member(server),
                    name,
                    address,
                    level: self.servers[server].level,
                    other_addresses: Default::default(),
                }
            }
            MembershipRequest::Join => {
                let joins = self.server_that_joins(planned);
                self.add_request(joins, MemberPart::Voter)
            }
            MembershipRequest::JoinAsLearner => {
                let joins = self.server_that_joins(planned);
                self.add_request(joins, MemberPart::Learner)
            }
            MembershipRequest::Promote(server) => part(server, MemberPart::Voter),
            MembershipRequest::Demote(server) => part(server, MemberPart::Learner),
            MembershipRequest::Remove(server) => part(server, MemberPart::Removed),
            MembershipRequest::Transfer(server) => {
                MemberRequest::Transfer { to: self.cx.random.one_in(2).then(|| member(server)) }
            }
        };
        let number = self.next_number();
        self.cx.log(format_args!("user: requests server {server} #{number} {request:?}"));
        self.users.members.insert(RequestId(number), (planned, attempt, server));
        self.cx.after_between(8_000, 20_000, SimEvent::UserGivesUp { number });
        self.expect_effect(RequestId(number), Sent::Members(request.clone()));
        self.server_receives(server, Event::Members { id: RequestId(number), request });
    }

    /// Returns the server that a request concerns, unless it still has to be created.
    fn named_server(&self, planned: usize, what: MembershipRequest) -> Option<usize> {
        match what {
            MembershipRequest::Join | MembershipRequest::JoinAsLearner => {
                self.users.joining.get(&planned).copied()
            }
            MembershipRequest::Introduce(server)
            | MembershipRequest::Announce(server)
            | MembershipRequest::Promote(server)
            | MembershipRequest::Demote(server)
            | MembershipRequest::Remove(server)
            | MembershipRequest::Transfer(server) => Some(server),
        }
    }

    fn add_request(&self, server: usize, part: MemberPart) -> MemberRequest {
        let (name, address) = name_and_address(server);
        let level = self.servers[server].level;
        MemberRequest::Add { id: MemberId(server as u64 + 1), name, address, part, level }
    }

    /// Returns the new server for a request, which is the same for all of its attempts.
    fn server_that_joins(&mut self, planned: usize) -> usize {
        if let Some(server) = self.users.joining.get(&planned) {
            return *server;
        }
        let server = self.servers.len();
        let contacts = self.servers.iter().filter(|known| !known.is_gone).map(|known| known.member).collect();
        let (random, lies) = (self.cx.random.fork(), self.cx.has(Bug::LoseLastGroup));
        self.servers.push(Server::joining(server as u64 + 1, contacts, random, lies));
        self.users.joining.insert(planned, server);
        self.cx.after_between(0, 2_000, SimEvent::ServerStarts { server });
        server
    }

    pub(crate) fn members_are_answered(&mut self, id: RequestId, result: Result<(), MemberError>) {
        let Some((planned, attempt, _)) = self.users.members.remove(&id) else {
            if !self.users.given_up.remove(&id.0) {
                self.cx.violate("each request has one response", format!("{id:?}: {result:?}"));
            }
            return;
        };
        match result {
            Ok(()) => {
                self.cx.log(format_args!("user: #{} is done", id.0));
                self.check_effect(id);
            }
            Err(MemberError::NotLeader { leader }) => {
                self.note_hint(planned, leader);
                self.retry(planned, attempt);
            }
            Err(error @ (MemberError::LeadershipLost | MemberError::Overloaded)) => {
                self.cx.log(format_args!("user: #{} is to try again: {error}", id.0));
                self.retry(planned, attempt);
            }
            Err(error) => {
                self.cx.log(format_args!("user: #{} is refused: {error}", id.0));
                let may_change =
                    matches!(error, MemberError::WouldLoseQuorum { .. } | MemberError::Unknown { .. });
                if self.cx.calm && may_change {
                    self.retry(planned, attempt);
                }
            }
        }
    }

    pub(crate) fn server_is_removed(&mut self, server: usize, reason: &str) {
        self.cx.log(format_args!("server {server}: stops, it was removed: {reason}"));
        let state = self.logs.state_at(self.agreement.newest());
        let member = state.and_then(|state| state.member(MemberId(server as u64 + 1)));
        if member.is_none_or(|member| member.part != MemberPart::Removed) {
            self.cx.violate("only removed servers stop", format!("server {server}: {reason}"));
        }
        self.servers[server].is_gone = true;
        self.server_crashes(server);
    }

    /// Destroys the disk of a server, if the others keep their quorum. Users then have to replace the server.
    pub(crate) fn lose_disk(&mut self, server: usize) {
        if !self.is_dispensable(server) {
            return;
        }
        self.cx.log(format_args!("server {server}: loses its disk"));
        self.users.sees_losses_at = self.cx.now + LOSS_NOTICED_AFTER;
        self.server_crashes(server);
        if self.cx.has(Bug::KeepId) {
            self.servers[server].disk = SimDisk::new(self.cx.random.fork(), false);
        } else {
            self.servers[server].is_gone = true;
        }
    }

    /// Lets users remove all servers that will never return. They first register those that the state does not contain
    /// yet.
    pub(crate) fn remove_lost_servers(&mut self) {
        let lost = (0..self.servers.len())
            .filter(|&server| self.servers[server].is_gone && self.is_known_member(server));
        for server in lost.collect::<Vec<_>>() {
            for what in [MembershipRequest::Introduce(server), MembershipRequest::Remove(server)] {
                self.user_asks_now(UserRequest::Members(what));
            }
        }
    }

    fn is_dispensable(&self, server: usize) -> bool {
        // An earlier leader may not know the current voters.
        let elected_last = self.agreement.elected_last();
        let Some(leader) = self.leading().filter(|leader| elected_last == Some(*leader)) else {
            return false;
        };
        let Some(membership) = self.servers[leader].status().map(|status| status.membership) else {
            return false;
        };
        let Some(state) = self.logs.state_at(self.logs.tip(leader)) else { return false };
        let stays = |id: u64| {
            let wanted = state.member(MemberId(id)).is_none_or(|member| member.part == MemberPart::Voter);
            let at = id as usize - 1;
            wanted && at != server && !self.servers[at].is_gone
        };
        let votes = |id: &&u64| state.member(MemberId(**id)).is_none_or(|m| m.part == MemberPart::Voter);
        let now = membership.voters.iter().filter(|id| stays(**id)).count() * 2 > membership.voters.len();
        let wanted: Vec<&u64> = membership.voters.iter().filter(votes).collect();
        let then = wanted.iter().filter(|id| stays(***id)).count() * 2 > wanted.len();
        let no_change = state.members().all(|member| {
            let is_voter = membership.voters.contains(&member.id.0);
            (member.part == MemberPart::Voter) == is_voter
        });
        now && then && no_change && !membership.is_joint()
    }

    /// Whether a server is part of the cluster. Servers that were never added wait for the state forever.
    pub(crate) fn is_known_member(&self, server: usize) -> bool {
        let member = self.servers[server].member;
        let is_begun_with = server < self.plan.servers;
        let state = self.logs.state_at(self.agreement.newest());
        is_begun_with || state.is_some_and(|state| state.member(MemberId(member)).is_some())
    }

    /// Returns a difference between the actual and the desired membership.
    pub(crate) fn unsettled_members(&self, view: &manager::View) -> Option<String> {
        for member in view.state.members() {
            let (id, server) = (member.id.0, member.id.0 as usize - 1);
            let (votes, learns) =
                (view.membership.voters.contains(&id), view.membership.learners.contains(&id));
            let is_done = match member.part {
                MemberPart::Voter => votes,
                MemberPart::Learner => learns && !votes,
                MemberPart::Removed => !votes && !learns && self.servers[server].is_gone,
            };
            if !is_done {
                let waiting = view.members_waiting.get(&member.id);
                return Some(format!("server {server} is not {:?} yet: {waiting:?}", member.part));
            }
        }
        None
    }
}
