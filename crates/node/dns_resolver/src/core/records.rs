//! The DNS records of a subject: addresses, SRV, PTR and SOA.

use std::{collections::BTreeSet, net::Ipv4Addr};

use model::ipv6_address;
use simple_dns::{
    CLASS, Label, Name, ResourceRecord,
    rdata::{A, AAAA, PTR, RData, SOA, SRV},
};

use super::{
    lookup::Subject,
    message::{Question, TYPE_A, TYPE_AAAA, TYPE_ANY, TYPE_PTR, TYPE_SOA, TYPE_SRV},
    zone::{Owner, Service, ServicePort},
};

/// Replicas come and go, so clients may keep their addresses for a second only.
const REPLICA_TTL_S: u32 = 1;
const VIRTUAL_TTL_S: u32 = 5;
/// A missing service may be created at any time.
const NEGATIVE_TTL_S: u32 = 1;

/// The records of an answer by section.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Answer {
    pub is_missing_name: bool,
    pub answers: Vec<ResourceRecord<'static>>,
    pub authority: Vec<ResourceRecord<'static>>,
    pub additional: Vec<ResourceRecord<'static>>,
}

/// Returns the records that answer the question, or `None` if the subject is foreign.
///
/// ANY queries get only the records of the name's main type, which is a minimal answer (RFC 8482, section 4.1).
pub fn answer(subject: &Subject<'_>, question: &Question, random: usize) -> Option<Answer> {
    let name = spelled_name(question);
    let asks = |kind: u16| [kind, TYPE_ANY].contains(&question.kind);
    let mut answer = Answer::default();
    match subject {
        Subject::Foreign => return None,
        Subject::Missing => answer.is_missing_name = true,
        Subject::Service(service, slot) if asks(TYPE_A) => {
            let (ttl, mut addresses) = addresses(service, *slot);
            rotate(&mut addresses, random);
            answer.answers = addresses.into_iter().map(|address| a_record(&name, ttl, address)).collect();
        }
        Subject::Service(service, slot) if asks(TYPE_AAAA) => {
            let (ttl, addresses) = addresses(service, *slot);
            answer.answers = aaaa_records(&name, ttl, service, &addresses);
            rotate(&mut answer.answers, random);
        }
        Subject::Addresses(all) if asks(TYPE_A) => {
            answer.answers =
                all.iter().map(|(address, _)| a_record(&name, REPLICA_TTL_S, *address)).collect();
            rotate(&mut answer.answers, random);
        }
        Subject::Addresses(all) if asks(TYPE_AAAA) => {
            let with_ipv6 = all.iter().filter(|(_, has_ipv6)| *has_ipv6);
            answer.answers =
                with_ipv6.map(|(address, _)| aaaa_record(&name, REPLICA_TTL_S, *address)).collect();
            rotate(&mut answer.answers, random);
        }
        Subject::Port(service, slot, port) if asks(TYPE_SRV) => {
            add_srv(&mut answer, &name, service, *slot, port, random);
        }
        Subject::Address(owner, alias) if asks(TYPE_PTR) => {
            let ttl = if owner.slot.is_some() { REPLICA_TTL_S } else { VIRTUAL_TTL_S };
            let target = RData::PTR(PTR(alias.map_or_else(|| owner_name(owner), dns_name)));
            answer.answers.push(ResourceRecord::new(name, CLASS::IN, ttl, target));
        }
        Subject::Domain if asks(TYPE_SOA) => answer.answers.push(soa_record(question)),
        Subject::Domain
        | Subject::Service(..)
        | Subject::Addresses(_)
        | Subject::Port(..)
        | Subject::Address(..)
        | Subject::Empty => {}
    }
    if answer.answers.is_empty() {
        answer.authority.push(soa_record(question));
    }
    Some(answer)
}

/// The addresses of a service or slot, with their TTL.
fn addresses(service: &Service<'_>, slot: Option<u32>) -> (u32, Vec<Ipv4Addr>) {
    if let (None, Some(address)) = (slot, service.records.virtual_address) {
        return (VIRTUAL_TTL_S, vec![address]);
    }
    if let Some(slot) = slot.filter(|slot| !service.records.slots.contains_key(slot)) {
        let starting = service.records.starting.get(&slot);
        return (REPLICA_TTL_S, starting.into_iter().flatten().copied().collect());
    }
    // An address that moved from one slot to another can be in both for a moment.
    let addresses: BTreeSet<Ipv4Addr> =
        slots(service, slot).flat_map(|(_, addresses)| addresses).copied().collect();
    (REPLICA_TTL_S, addresses.into_iter().collect())
}

fn slots<'z>(
    service: &Service<'z>,
    slot: Option<u32>,
) -> impl Iterator<Item = (u32, &'z BTreeSet<Ipv4Addr>)> {
    let slots = service.records.slots.iter().map(|(&number, addresses)| (number, addresses));
    slots.filter(move |(number, _)| slot.is_none_or(|slot| slot == *number))
}

/// Adds one SRV record for each slot with a ready replica, and the addresses of these slots.
fn add_srv(
    answer: &mut Answer,
    name: &Name<'static>,
    service: &Service<'_>,
    slot: Option<u32>,
    port: &ServicePort,
    random: usize,
) {
    let mut slots: Vec<_> = slots(service, slot).collect();
    rotate(&mut slots, random);
    for (slot, addresses) in slots {
        let target = dns_name(&format!("{slot}.{}.{}.wharf.internal", service.name, service.namespace));
        // Clients such as Go's choose at random among equal weights, but not if all are 0.
        let data = SRV { priority: 0, weight: 1, port: port.port, target: target.clone() };
        answer.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, REPLICA_TTL_S, RData::SRV(data)));
        answer.additional.extend(addresses.iter().map(|&address| a_record(&target, REPLICA_TTL_S, address)));
        answer.additional.extend(aaaa_records(&target, REPLICA_TTL_S, service, addresses));
    }
}

fn rotate<T>(items: &mut [T], random: usize) {
    if !items.is_empty() {
        items.rotate_left(random % items.len());
    }
}

fn a_record(name: &Name<'static>, ttl: u32, address: Ipv4Addr) -> ResourceRecord<'static> {
    ResourceRecord::new(name.clone(), CLASS::IN, ttl, RData::A(A { address: address.to_bits() }))
}

fn aaaa_record(name: &Name<'static>, ttl: u32, address: Ipv4Addr) -> ResourceRecord<'static> {
    let data = AAAA { address: ipv6_address(address).to_bits() };
    ResourceRecord::new(name.clone(), CLASS::IN, ttl, RData::AAAA(data))
}

/// Returns a record for each of the service's addresses that has an IPv6 form.
fn aaaa_records<'a>(
    name: &Name<'static>,
    ttl: u32,
    service: &Service<'_>,
    addresses: impl IntoIterator<Item = &'a Ipv4Addr>,
) -> Vec<ResourceRecord<'static>> {
    let record = |address: &Ipv4Addr| aaaa_record(name, ttl, *address);
    addresses.into_iter().filter(|address| service.records.with_ipv6.contains(address)).map(record).collect()
}

/// The SOA record whose `minimum` limits how long a negative answer is cached (RFC 2308).
///
/// Caches accept it only from the name itself or a parent. So negative answers to short names come from the root.
fn soa_record(question: &Question) -> ResourceRecord<'static> {
    let is_in_domain = match question.labels.as_slice() {
        [.., first, second] => {
            first.eq_ignore_ascii_case(b"wharf") && second.eq_ignore_ascii_case(b"internal")
        }
        _ => false,
    };
    let data = SOA {
        mname: dns_name("wharf.internal"),
        rname: dns_name("hostmaster.wharf.internal"),
        serial: 1,
        refresh: 3600,
        retry: 600,
        expire: 86400,
        minimum: NEGATIVE_TTL_S,
    };
    let zone = dns_name(if is_in_domain { "wharf.internal" } else { "" });
    ResourceRecord::new(zone, CLASS::IN, NEGATIVE_TTL_S, RData::SOA(data))
}

fn owner_name(owner: &Owner) -> Name<'static> {
    let service = format!("{}.{}.wharf.internal", owner.service.name, owner.service.namespace);
    dns_name(&owner.slot.map_or(service.clone(), |slot| format!("{slot}.{service}")))
}

/// The name as the client spelled it. Some clients vary the case of each query, and check it in the answer.
pub fn spelled_name(question: &Question) -> Name<'static> {
    let labels: Vec<Label<'static>> = question.labels.iter().cloned().map(Label::new_unchecked).collect();
    Name::new_with_labels(&labels)
}

/// Labels of the cluster have at most 63 characters, and none needs escapes.
fn dns_name(text: &str) -> Name<'static> {
    Name::new_unchecked(text).into_owned()
}
