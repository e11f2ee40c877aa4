//! The state and the health of this server, readable without waiting for the worker.
//!
//! The worker holds the [`Publisher`], each [`EventLoopHandle`](super::EventLoopHandle) a [`Published`].

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use consensus::MemberId;
use manager::View;
use model::{Member, MemberPart, Version};
use parking_lot::{Mutex, MutexGuard};
use problems::DiskStall;
use tokio::sync::watch;

/// The time for which a stall is reported after it was last seen.
const STALL_MEMORY: Duration = Duration::from_secs(1);
/// The same if it has ended the leadership, so that the next leader learns of it and adds it to the timeline.
const STEP_DOWN_MEMORY: Duration = Duration::from_secs(30);

pub(super) fn published(view: View) -> (Publisher, Published) {
    let health = Arc::default();
    let (to_servers, servers) = watch::channel(ServerList::of(&view));
    let (to_leader, leader) = watch::channel(view.leader);
    let (to_routes, routes) = watch::channel(routes_version(&view));
    let (to_term_led, term_led) = watch::channel(view.term_led);
    let (to_views, views) = watch::channel(view);
    let publisher = Publisher {
        views: to_views,
        servers: to_servers,
        leader: to_leader,
        routes: to_routes,
        term_led: to_term_led,
        health: Arc::clone(&health),
    };
    (publisher, Published { views, servers, leader, routes, term_led, health })
}

#[derive(Debug)]
pub(super) struct Publisher {
    views: watch::Sender<View>,
    servers: watch::Sender<ServerList>,
    leader: watch::Sender<Option<MemberId>>,
    routes: watch::Sender<Option<Version>>,
    term_led: watch::Sender<Option<u64>>,
    health: Arc<Mutex<Health>>,
}

#[derive(Clone, Debug)]
pub(super) struct Published {
    pub(super) views: watch::Receiver<View>,
    /// Changes only if the list does, because the session of each agent waits for it.
    pub(super) servers: watch::Receiver<ServerList>,
    /// Changes only if the leader does, because each forwarded request waits for it.
    pub(super) leader: watch::Receiver<Option<MemberId>>,
    /// Never changes on followers and in clusters without routes, so that their writes wake no task.
    pub(super) routes: watch::Receiver<Option<Version>>,
    /// The term in which this server leads.
    pub(super) term_led: watch::Receiver<Option<u64>>,
    health: Arc<Mutex<Health>>,
}

/// Facts about this server that are not in the replicated state.
#[derive(Debug, Default)]
struct Health {
    /// `None` until the first message from a leader.
    last_leader_contact: Option<Instant>,
    /// Why the disk is full; `None` while the log accepts writes.
    disk_full: Option<String>,
    /// The last stall of the log, and the time until which it is reported.
    stall: Option<(DiskStall, Instant)>,
    contacts: Contacts,
}

/// The messages that this server has received since it leads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contacts {
    leads_since: Option<Instant>,
    last_messages: BTreeMap<MemberId, Instant>,
}

impl Contacts {
    pub(crate) fn silence_of(&self, member: MemberId) -> Duration {
        self.last_messages.get(&member).or(self.leads_since.as_ref()).map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Whether a member has not answered this leader yet, and has had less than `patience` for it.
    pub(crate) fn is_awaited(&self, member: MemberId, patience: Duration) -> bool {
        !self.last_messages.contains_key(&member) && self.silence_of(member) < patience
    }
}

impl Publisher {
    pub(super) fn publish(&self, view: View) {
        if view.is_leader && !self.views.borrow().is_leader {
            self.health().contacts = Contacts { leads_since: Some(Instant::now()), ..Contacts::default() };
        }
        // The view comes first, because subscribers of the other channels look at it when they wake up.
        self.views.send_replace(view);
        let view = self.views.borrow();
        self.leader.send_if_modified(|leader| std::mem::replace(leader, view.leader) != view.leader);
        let version = routes_version(&view);
        self.routes.send_if_modified(|known| std::mem::replace(known, version) != version);
        let term_led = view.term_led;
        self.term_led.send_if_modified(|known| std::mem::replace(known, term_led) != term_led);
        self.servers.send_if_modified(|known| {
            let has_changed = !known.matches(&view);
            if has_changed {
                *known = ServerList::of(&view);
            }
            has_changed
        });
    }

    /// Records that a message from `member` arrived.
    pub(super) fn record_message_from(&self, member: MemberId) {
        let view = self.views.borrow();
        if view.leader == Some(member) {
            self.health().last_leader_contact = Some(Instant::now());
        } else if view.is_leader {
            self.health().contacts.last_messages.insert(member, Instant::now());
        }
    }

    pub(super) fn set_disk_full(&self, disk_full: Option<String>) {
        self.health().disk_full = disk_full;
    }

    pub(super) fn record_stall(&self, stall: DiskStall) {
        let memory = if stall.has_ended_leadership { STEP_DOWN_MEMORY } else { STALL_MEMORY };
        self.health().stall = Some((stall, Instant::now() + memory));
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock()
    }
}

impl Published {
    pub(super) fn local_view(&self) -> View {
        self.views.borrow().clone()
    }

    pub(super) fn last_leader_contact(&self) -> Option<Instant> {
        self.health.lock().last_leader_contact
    }

    pub(super) fn contacts(&self) -> Contacts {
        self.health.lock().contacts.clone()
    }

    pub(super) fn recent_stall(&self) -> Option<DiskStall> {
        self.health.lock().stall.filter(|(_, until)| Instant::now() < *until).map(|(stall, _)| stall)
    }

    pub(super) fn disk_full(&self) -> Option<String> {
        self.health.lock().disk_full.clone()
    }
}

/// The servers and the CAs that hosts must know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerList {
    /// [`Member::candidates`] of all members that are not removed.
    pub(crate) candidates: Vec<String>,
    /// The trusted CAs in PEM; empty if the cluster has no CA.
    pub(crate) trust: String,
}

impl ServerList {
    fn of(view: &View) -> ServerList {
        ServerList {
            candidates: members(view).map(Member::candidates).collect(),
            trust: bundle(view).to_owned(),
        }
    }

    /// Compares without copying, because it runs for each view.
    fn matches(&self, view: &View) -> bool {
        let known = self.candidates.iter().flat_map(|all| all.split(','));
        self.trust == bundle(view) && members(view).flat_map(Member::addresses).eq(known)
    }
}

fn routes_version(view: &View) -> Option<Version> {
    let state = &view.state;
    let is_used = || {
        state.routed_services().next().is_some()
            || state.routing().certificates().next().is_some()
            || state.routing().kept_zones().next().is_some()
    };
    (view.is_leader && is_used()).then(|| state.version())
}

fn members(view: &View) -> impl Iterator<Item = &Member> {
    let members = view.state.members().filter(|member| member.part != MemberPart::Removed);
    members.map(|member| &**member)
}

fn bundle(view: &View) -> &str {
    view.state.trust().map_or("", |trust| &trust.bundle)
}
