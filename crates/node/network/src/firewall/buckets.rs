//! The buckets of services with session affinity: which backend serves the clients of which address.
//!
//! The kernel hashes the address of a client to one of [`BUCKETS`] buckets, and each bucket leads to a backend.
//! Rendezvous hashing fills the buckets: every backend has a score for every bucket, and the highest one wins. Each
//! host computes the same buckets from the same backends, without any state. A backend that is added only takes
//! buckets, and one that is removed only leaves its own, so all other clients keep their backend.
//!
//! Hosts of different versions must agree, so [`BUCKETS`], [`SEED`] and [`score`] never change.

use std::net::Ipv4Addr;

use super::services::Backend;

/// The number of buckets. With up to 20 backends, none gets more than 1.5 times its share.
pub(super) const BUCKETS: u32 = 1024;

/// The seed of the kernel's hash. Any constant would do.
pub(super) const SEED: u32 = 0x7768_6172;

/// Returns the backend of each bucket. `backends` must not be empty.
pub(super) fn buckets(backends: &[Backend]) -> Vec<Backend> {
    let best = |bucket| {
        let ranked = backends.iter().max_by_key(|backend| (score(backend.address, bucket), **backend));
        *ranked.expect("a service without backends has no buckets")
    };
    (0..BUCKETS).map(best).collect()
}

/// Returns the backend of each bucket, where the first `percent` of the buckets lead to `inside`. Clients therefore
/// only move in one direction while the share grows.
pub(super) fn divided_buckets(percent: u32, inside: &[Backend], outside: &[Backend]) -> Vec<Backend> {
    let count = ((BUCKETS * percent + 50) / 100) as usize;
    [&buckets(inside)[..count], &buckets(outside)[count..]].concat()
}

/// Returns the score of a backend for a bucket: the finalizer of SplitMix64. It ignores the port, so that a client
/// finds the same replica at all ports of a service and at its virtual address.
fn score(address: Ipv4Addr, bucket: u32) -> u64 {
    let mut x = (u64::from(u32::from(address)) << 32 | u64::from(bucket)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns backends on three hosts, as agents assign addresses. `first` is the last byte of the first ones.
    fn backends(first: u32, count: u32) -> Vec<Backend> {
        let address = |index: u32| Ipv4Addr::from(0x0a40_0000 | (index % 3) << 9 | (first + index / 3));
        (0..count).map(|index| Backend { address: address(index), port: None }).collect()
    }

    #[test]
    fn no_backend_of_twenty_gets_more_than_one_and_a_half_or_less_than_half_of_its_share() {
        for count in 2..=20 {
            for first in (2..90).step_by(7) {
                let backends = backends(first, count);
                let buckets = buckets(&backends);
                assert_eq!(buckets.len(), BUCKETS as usize);
                let share = BUCKETS / count;
                for backend in &backends {
                    let load = buckets.iter().filter(|bucket| *bucket == backend).count() as u32;
                    assert!(
                        (share / 2..=share * 3 / 2).contains(&load),
                        "{load} of {BUCKETS} buckets with {count} backends"
                    );
                }
            }
        }
    }

    #[test]
    fn a_change_of_backends_moves_only_the_buckets_of_the_changed_one() {
        let all = backends(2, 10);
        let before = buckets(&all);
        for removed in &all {
            let left: Vec<_> = all.iter().copied().filter(|backend| backend != removed).collect();
            for (before, after) in before.iter().zip(buckets(&left)) {
                assert_eq!(*before == after, before != removed, "{removed:?}: {before:?} -> {after:?}");
            }
        }
    }

    #[test]
    fn the_order_and_the_ports_of_backends_do_not_matter() {
        let (all, addresses) = (backends(2, 7), |of: Vec<Backend>| -> Vec<Ipv4Addr> {
            of.into_iter().map(|backend| backend.address).collect()
        });
        let published: Vec<_> = all.iter().rev().map(|it| Backend { port: Some(8080), ..*it }).collect();
        assert_eq!(addresses(buckets(&published)), addresses(buckets(&all)));
    }

    #[test]
    fn hosts_of_all_versions_agree_about_the_buckets() {
        let chosen = buckets(&backends(2, 3));
        let hosts: String = chosen[..32].iter().map(|it| it.address.octets()[2].to_string()).collect();
        assert_eq!(hosts, "20000444204440002242024402424000");
    }
}
