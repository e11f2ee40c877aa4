//! Seeds that reach rare states, and the requests that the first seeds cover.

use sim::{Detail, REQUEST_KINDS, has_unclean_losses, run};

use crate::explain::explain;

/// These are beyond the default range. They have a failed move off a drained node, a node that misses a removal, a lost
/// host with an earlier copy elsewhere, restores of services that cannot restart, and restored states with fewer containers
/// or smaller replicas than their nodes run. The later ones concern blocked transfers, scripts, halted services,
/// recoveries without a backup, the leftover of a restore, a newer copy on a full node, and a lost host that also had
/// the only new replica of a stalled rollout.
#[test]
fn rare_seeds_violate_no_invariant() {
    for seed in [
        539,
        858,
        1106,
        1281,
        1517,
        1641,
        2_279_307_017,
        2_860_665_304,
        783,
        4_015_631_553,
        3_586_315_105,
        3_586_315_560,
        3_586_315_647,
        1438,
        1212,
        1346,
        3_586_315_589,
        805,
        1315,
        1624,
        1547,
        2_027_010_187,
        1_247_373_521,
        2_013_882_059,
        1059,
    ] {
        assert!(run(seed, None, Detail::Hash).violation.is_none(), "{}", explain(seed));
    }
}

/// Fewer than one seed in a hundred has these.
fn unclean_seeds() -> impl Iterator<Item = u64> {
    (0..).filter(|seed| has_unclean_losses(*seed))
}

#[test]
fn failing_disks_and_deaths_in_reboots_violate_no_invariant() {
    let count = std::env::var("WHARF_SIM_SEEDS").map_or(20, |seeds| seeds.parse::<usize>().unwrap() / 15);
    let failing = |seed| Some(format!("{seed}: {}", run(seed, None, Detail::Hash).violation?));
    let failed = Vec::from_iter(unclean_seeds().take(count).filter_map(failing));
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn every_kind_of_request_is_accepted_in_the_first_seeds() {
    let mut missing = REQUEST_KINDS.to_vec();
    for seed in unclean_seeds().take(10).chain(0..300) {
        let accepted = run(seed, None, Detail::Hash).accepted;
        missing.retain(|kind| !accepted.contains(kind));
        if missing.is_empty() {
            return println!("all {} kinds are accepted by seed {seed}", REQUEST_KINDS.len());
        }
    }
    panic!("no plan sends these with success; add them in `src/plan`: {missing:#?}");
}
