//! A leader, three hosts and a provider in virtual time. Host N has the address 203.0.113.N.

use std::net::IpAddr;

use model::{HostListing, Name, NodeId};

use super::*;
use crate::{
    hosts::{Health, public_addresses},
    records::{Data, Edit, Record},
};

const OWN: ClusterId = ClusterId(1);
const OTHER: ClusterId = ClusterId(2);
const SHOP: &str = "shop.example.com";
const SILENT: Health = Health::Doubtful("silent");
const DRAINED: Health = Health::Unfit("drained");

fn name(text: &str) -> HostName {
    text.parse().unwrap()
}

fn address(host: u8) -> IpAddr {
    [203, 0, 113, host].into()
}

fn good(host: u8) -> Health {
    Health::Good(vec![address(host)])
}

fn record(data: Data) -> Record {
    Record { data, ttl_seconds: 30, is_proxied: false, id: String::new() }
}

fn mark(text: String) -> Record {
    record(Data::Text(format!("wharf cluster={text}")))
}

struct World {
    planner: Planner,
    zone: KeptZone,
    health: BTreeMap<u8, Health>,
    claims: BTreeMap<HostName, Claim>,
    provider: BTreeMap<HostName, Vec<Record>>,
    is_provider_down: bool,
    /// Whether the provider refuses new records.
    is_full: bool,
    /// The number of names in each round for which the provider has requests to spare.
    spare: usize,
    reads: usize,
    edits: Vec<Edit>,
    now: Timestamp,
}

impl World {
    fn new(records: Vec<Record>) -> World {
        let settings = ZoneSettings {
            zone: "example.com".to_owned(),
            ttl_seconds: 30,
            is_private: false,
            names: BTreeSet::new(),
            adopted: BTreeSet::new(),
            generation: 1,
            owner: OWN,
            predecessor: None,
            is_paused: false,
        };
        World {
            planner: Planner::default(),
            zone: KeptZone { settings, status: ZoneStatus::default() },
            health: [1, 2, 3].map(|host| (host, good(host))).into(),
            claims: [(name(SHOP), Claim::Wanted)].into(),
            provider: [(name(SHOP), records)].into(),
            is_provider_down: false,
            is_full: false,
            spare: usize::MAX,
            reads: 0,
            edits: Vec::new(),
            now: Timestamp(1_000),
        }
    }

    fn settled() -> World {
        let mut world = World::new(Vec::new());
        world.run(100);
        world.edits.clear();
        world
    }

    /// Runs one round each second.
    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            let hosts = self.health.iter().map(|(host, health)| Host {
                node: NodeId((*host).into()),
                name: Name::new(&format!("host-{host}")).unwrap(),
                health: health.clone(),
            });
            self.zone.status = self.planner.observe(&self.zone, hosts.collect(), &self.claims, self.now);
            let due = self.planner.due(&self.zone, self.spare, self.now);
            self.reads += due.len();
            let read = due.into_iter().map(|name| (name.clone(), self.read(&name))).collect();
            let plans = self.planner.plan(&self.zone, read, self.now);
            let plans = plans.into_iter().map(|plan| self.execute(plan)).collect();
            self.zone.status = self.planner.finish(&self.zone, plans, self.now);
            self.now = self.now + Millis::from_secs(1);
        }
    }

    fn read(&self, name: &HostName) -> Result<Found, String> {
        let records = self.provider.get(name).cloned().unwrap_or_default();
        let above = name.covering_wildcard().filter(|it| records.is_empty() && it != name);
        let wildcard = above.and_then(|it| Some((it.clone(), self.provider.get(&it)?.clone())));
        if self.is_provider_down { Err("down".to_owned()) } else { Ok(Found { records, wildcard }) }
    }

    /// Checks the order of the edits too.
    fn execute(&mut self, plan: Plan) -> Plan {
        let records = self.provider.entry(plan.name.clone()).or_default();
        let has = |records: &[Record], kind: fn(&Data) -> bool| records.iter().any(|it| kind(&it.data));
        for edit in &plan.edits {
            match edit {
                Edit::Add(_) if self.is_full => return Plan::failed(&self.zone, plan.name.clone(), "full"),
                Edit::Add(new) => records.push(new.clone()),
                Edit::SetTtl(new) => {
                    *records.iter_mut().find(|it| it.data == new.data).unwrap() = new.clone()
                }
                Edit::Remove(old) => records.retain(|it| it != old),
            }
            if let Edit::Add(Record { data: Data::Address(_), .. })
            | Edit::Remove(Record { data: Data::Address(_), .. }) = edit
            {
                assert!(has(records, |it| matches!(it, Data::Text(_))), "no mark during {edit:?}");
                assert!(!has(records, |it| matches!(it, Data::Alias(_))), "a CNAME during {edit:?}");
                assert!(
                    plan.result.is_none() || has(records, |it| matches!(it, Data::Address(_))),
                    "empty after {edit:?}"
                );
            }
        }
        self.edits.extend(plan.edits.clone());
        plan
    }

    fn set(&mut self, changes: &[(u8, Health)]) {
        self.health.extend(changes.iter().cloned());
    }

    fn adopt(&mut self) {
        self.zone.settings.adopted = [name(SHOP)].into();
        self.zone.settings.generation += 1;
        self.run(1);
    }

    fn hosts_of(&self, text: &str) -> Vec<u8> {
        let records = self.provider.get(&name(text)).cloned().unwrap_or_default();
        (1..=9).filter(|host| records.iter().any(|it| it.data == Data::Address(address(*host)))).collect()
    }

    #[track_caller]
    fn expect_after(&mut self, seconds: u32, hosts: &[u8]) {
        self.run(seconds);
        assert_eq!(self.hosts_of(SHOP), hosts, "{:?}", self.zone.status);
    }

    fn listing(&self, host: usize) -> HostListing {
        self.zone.status.hosts[host - 1].listing
    }

    fn state(&self, text: &str) -> Option<RecordState> {
        self.zone.status.names.iter().find(|it| it.name == name(text)).map(|it| it.state)
    }
}

#[test]
fn a_new_name_gets_all_hosts_at_once_and_no_further_edits() {
    let mut world = World::new(Vec::new());
    world.expect_after(1, &[1, 2, 3]);
    assert!(world.zone.keeps(&name(SHOP)));
    world.run(2_000);
    assert_eq!(world.edits.len(), 4);
}

#[test]
fn a_silent_host_leaves_after_ten_seconds_and_returns_after_a_healthy_minute() {
    let mut world = World::settled();
    world.set(&[(2, SILENT)]);
    world.expect_after(10, &[1, 2, 3]);
    world.expect_after(1, &[1, 3]);
    for (health, seconds) in [(good(2), 50), (SILENT, 1), (good(2), 60)] {
        world.set(&[(2, health)]);
        world.expect_after(seconds, &[1, 3]);
    }
    world.expect_after(1, &[1, 2, 3]);
}

#[test]
fn a_drained_host_is_absent_one_ttl_after_the_provider_has_removed_it() {
    let mut world = World::settled();
    world.is_provider_down = true;
    world.set(&[(2, DRAINED)]);
    // The attempts are after 0, 10, 30, 70 and 130 seconds.
    world.expect_after(130, &[1, 2, 3]);
    assert_eq!((world.listing(2), world.state(SHOP)), (HostListing::Leaving, Some(RecordState::Failed)));
    world.is_provider_down = false;
    world.expect_after(1, &[1, 3]);
    world.run(34);
    assert_eq!(world.listing(2), HostListing::Leaving);
    world.run(1);
    assert_eq!(world.listing(2), HostListing::Absent);
}

#[test]
fn names_that_do_not_fit_are_retried_ever_more_rarely() {
    let mut world = World::settled();
    (world.is_full, world.reads) = (true, 0);
    world.claims.insert(name("new.example.com"), Claim::Wanted);
    world.run(300);
    assert_eq!((world.reads, world.state("new.example.com")), (5, Some(RecordState::Failed)));
    world.is_full = false;
    world.run(11);
    assert_eq!(world.hosts_of("new.example.com"), [1, 2, 3]);
}

#[test]
fn a_lost_host_leaves_a_full_zone_without_spare_requests() {
    let mut world = World::settled();
    (world.is_full, world.spare, world.reads) = (true, 0, 0);
    world.claims.insert(name("new.example.com"), Claim::Wanted);
    world.run(1_000);
    assert_eq!(world.reads, 0);
    // The address of the new host does not fit.
    world.set(&[(4, good(4))]);
    world.expect_after(100, &[1, 2, 3]);
    assert_eq!(world.state(SHOP), Some(RecordState::Failed));
    world.set(&[(2, SILENT)]);
    world.expect_after(11, &[1, 3]);
}

#[test]
fn the_last_hosts_stay_until_another_is_healthy_which_then_skips_its_minute() {
    let mut world = World::settled();
    world.set(&[(1, SILENT)]);
    world.expect_after(20, &[2, 3]);
    world.set(&[(2, DRAINED), (3, SILENT)]);
    world.expect_after(5, &[2, 3]);
    assert_eq!(world.listing(2), HostListing::Listed);
    world.expect_after(100, &[2, 3]);
    assert_eq!(world.listing(2), HostListing::Last);
    world.set(&[(1, good(1))]);
    world.expect_after(1, &[1]);
}

#[test]
fn a_new_leader_removes_nothing_while_it_lacks_observations() {
    let mut world = World::settled();
    world.planner = Planner::default();
    world.set(&[(1, SILENT), (2, DRAINED)]);
    world.expect_after(10, &[1, 2, 3]);
    world.expect_after(1, &[3]);
    // The next leader knows that the host has to prove itself.
    world.planner = Planner::default();
    world.set(&[(1, good(1))]);
    world.expect_after(60, &[3]);
    world.expect_after(1, &[1, 3]);
}

#[test]
fn records_follow_added_removed_and_renumbered_hosts_and_the_ttl() {
    let mut world = World::settled();
    world.health = [(1, good(7)), (4, good(4))].into();
    world.zone.settings.ttl_seconds = 5;
    world.expect_after(1, &[4, 7]);
    world.zone.settings = ZoneSettings { ttl_seconds: 9, generation: 2, ..world.zone.settings };
    world.run(60);
    assert!(world.provider[&name(SHOP)][1..].iter().all(|it| it.ttl_seconds == 9));
    assert_eq!(world.zone.status.hosts.len(), 2);
}

#[test]
fn foreign_records_change_only_when_adopted_and_stay_proxied() {
    let proxied = |data| Record { is_proxied: true, ..record(data) };
    let old = proxied(Data::Address(address(9)));
    for records in
        [vec![old.clone()], vec![old, mark(OTHER.to_string())], vec![proxied(Data::Alias("old.test".into()))]]
    {
        let mut world = World::new(records);
        world.run(1_000);
        assert_eq!((world.edits.len(), world.state(SHOP)), (0, Some(RecordState::Foreign)));
        world.adopt();
        assert_eq!(world.hosts_of(SHOP), [1, 2, 3]);
        let unproxied = Vec::from_iter(world.provider[&name(SHOP)].iter().filter(|it| !it.is_proxied));
        assert_eq!(unproxied, [&mark(OWN.to_string())]);
        // An adoption does not last beyond its request.
        world.provider.insert(name(SHOP), vec![record(Data::Address(address(9)))]);
        world.expect_after(1_000, &[9]);
    }
}

#[test]
fn a_name_overrides_only_a_wildcard_of_this_cluster() {
    let old = record(Data::Address(address(9)));
    for (above, hosts) in [(vec![old.clone()], &[][..]), (vec![old, mark(OWN.to_string())], &[1, 2, 3])] {
        let mut world = World::new(Vec::new());
        world.provider.insert(name("*.example.com"), above);
        world.expect_after(1, hosts);
    }
}

#[test]
fn a_cname_to_another_name_of_the_cluster_is_left_alone() {
    let mut world = World::new(vec![record(Data::Alias("example.com".into()))]);
    world.claims.insert(name("example.com"), Claim::Wanted);
    world.expect_after(1, &[]);
    assert_eq!(world.state(SHOP), Some(RecordState::Alias));
    // Its target stays without a route of its own, for as long as the alias has one.
    world.claims.remove(&name("example.com"));
    world.run(5_000);
    assert_eq!((world.hosts_of("example.com"), world.state(SHOP)), (vec![1, 2, 3], Some(RecordState::Alias)));
    world.claims.clear();
    world.run(5_000);
    assert_eq!(world.hosts_of("example.com"), []);
}

#[test]
fn records_that_were_pointed_elsewhere_after_a_release_need_an_adoption() {
    for (host, expected) in [(9, &[9][..]), (1, &[1, 2, 3])] {
        let mut world = World::new(vec![record(Data::Address(address(host))), mark(OWN.to_string())]);
        world.expect_after(1_000, expected);
        world.adopt();
        world.expect_after(1_000, &[1, 2, 3]);
    }
}

#[test]
fn a_restricted_namespace_gets_no_new_name_and_loses_none() {
    let mut world = World::settled();
    world.claims = [SHOP, "mail.example.com"].map(|it| (name(it), Claim::Restricted)).into();
    world.set(&[(1, DRAINED)]);
    world.expect_after(5_000, &[2, 3]);
    assert_eq!(world.hosts_of("mail.example.com"), []);
}

#[test]
fn an_unused_name_follows_the_hosts_for_sixty_ttls_and_is_then_removed() {
    let mut world = World::settled();
    world.claims.clear();
    world.set(&[(1, DRAINED), (2, good(7))]);
    world.expect_after(1_800, &[3, 7]);
    world.run(1);
    assert_eq!((world.provider[&name(SHOP)].len(), world.state(SHOP)), (0, None));
}

#[test]
fn an_unused_name_stays_if_it_is_proxied_or_a_person_has_moved_it() {
    let (mut proxied, mut moved) = (World::settled(), World::settled());
    proxied.provider.values_mut().flatten().for_each(|it| it.is_proxied = true);
    proxied.claims.clear();
    proxied.expect_after(5_000, &[1, 2, 3]);
    moved.claims.clear();
    moved.run(5);
    moved.provider.insert(name(SHOP), vec![mark(OWN.to_string()), record(Data::Address(address(9)))]);
    moved.run(5_000);
    assert_eq!(moved.provider[&name(SHOP)], [record(Data::Address(address(9)))]);
}

#[test]
fn a_successor_takes_the_names_and_its_predecessor_then_writes_nothing() {
    let (mut old, mut new) = (World::settled(), World::settled());
    new.zone.settings =
        ZoneSettings { owner: OTHER, predecessor: Some(OWN), generation: 2, ..new.zone.settings };
    new.health = [(4, good(4))].into();
    new.expect_after(1, &[4]);
    old.provider = new.provider;
    old.claims.insert(name("new.example.com"), Claim::Wanted);
    old.set(&[(1, DRAINED)]);
    old.run(1_000);
    assert_eq!((old.edits.len(), old.zone.keeps(&name(SHOP))), (0, false));
}

#[test]
fn no_name_changes_while_no_host_has_an_address() {
    let mut world = World::new(vec![record(Data::Address(address(9)))]);
    world.health = [(1, Health::Unfit("private"))].into();
    world.adopt();
    assert_eq!((world.edits.len(), world.state(SHOP)), (0, Some(RecordState::Failed)));
}

#[test]
fn public_addresses_come_from_the_label_or_from_default_routes_with_public_ipv4() {
    let parse = |text: &str| Vec::from_iter(text.split(',').map(|it| it.parse::<IpAddr>().unwrap()));
    for (label, found, expected) in [
        (None, "203.0.113.1,2001:db8::1", Some("203.0.113.1,2001:db8::1")),
        (None, "203.0.113.1,fd00::1", Some("203.0.113.1")),
        (None, "192.168.1.5,2001:db8::1", None),
        (Some("203.0.113.2, 2001:db8::2"), "10.0.0.1", Some("203.0.113.2,2001:db8::2")),
        (Some("none"), "203.0.113.1", None),
    ] {
        let health = public_addresses(label.map(str::to_owned).as_ref(), &parse(found));
        assert_eq!(
            if let Health::Good(all) = health { Some(all) } else { None },
            expected.map(parse),
            "{found}"
        );
    }
}

/// [`World::execute`] checks each edit on the way.
#[test]
fn random_faults_never_empty_a_name_or_touch_a_foreign_one_and_the_records_settle() {
    for seed in 0..200 {
        let (mut world, mut random) = (World::settled(), model::IdSource::new(seed));
        let (mail, foreign) = (name("mail.example.com"), vec![record(Data::Address(address(9)))]);
        world.provider.insert(mail.clone(), foreign.clone());
        world.claims.insert(mail.clone(), Claim::Wanted);
        let mut below = |end: u64| random.next_u64() % end;
        for _ in 0..20 {
            let host = 1 + below(4) as u8;
            match below(8) {
                0 | 1 => world.set(&[(host, SILENT)]),
                2 => world.set(&[(host, DRAINED)]),
                3..=5 => world.set(&[(host, good(host))]),
                6 => world.is_provider_down = !world.is_provider_down,
                // Another server becomes the leader.
                _ => world.planner = Planner::default(),
            }
            world.run(below(40) as u32);
            assert_ne!(world.hosts_of(SHOP), [], "seed {seed}");
        }
        world.is_provider_down = false;
        world.set(&[(1, good(1))]);
        world.run(90);
        let healthy = world.health.iter().filter(|(host, health)| **health == good(**host));
        assert_eq!(world.hosts_of(SHOP), Vec::from_iter(healthy.map(|(host, _)| *host)), "seed {seed}");
        assert_eq!(world.provider[&mail], foreign, "seed {seed}");
    }
}
