//! The choice of the replica for a request, and the cookies that repeat it.

use std::net::Ipv4Addr;

use hyper::{HeaderMap, header::COOKIE};
use model::{RevisionNumber, ServiceKey, Split};
use ring::digest::{SHA256, digest};

/// How suitable a replica is. Less is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Score {
    /// Whether it could not be reached a moment ago, or fails unlike the others.
    pub is_avoided: bool,
    /// The number of its running requests.
    pub load: u32,
}

/// The cookie that keeps a client at one revision while a rollout divides the traffic.
pub(crate) const LOT_COOKIE: &str = "wharf_canary";

/// The position of a client among all clients. A share of 10% has the positions 0 to 9, so the clients of a new revision
/// stay there when its share grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lot {
    pub position: u32,
    /// Whether the response has to set [`LOT_COOKIE`].
    pub is_new: bool,
}

impl Lot {
    pub fn of(split: Option<Split>, headers: &HeaderMap, random: u32) -> Lot {
        let is_divided = split.is_some_and(|split| (1..100).contains(&split.percent));
        let known = is_divided.then(|| sticky_tokens(headers, LOT_COOKIE).next()).flatten();
        Lot { position: known.unwrap_or(random) % 100, is_new: is_divided && known.is_none() }
    }
}

/// Returns the index of the group whose share contains the last two digits of a number.
pub(crate) fn drawn<T>(groups: &[(u8, T)], number: u32) -> Option<usize> {
    let mut sum = 0;
    groups.iter().position(|(share, _)| {
        sum += u32::from(*share);
        number % 100 < sum
    })
}

/// Draws a group by its share (see [`model::Split::groups`]), and returns its best replica. Equal ones have equal
/// chances. Another group takes over only if it has a working replica and the drawn one has none.
///
/// `score` returns `None` for a replica that cannot be used.
pub(crate) fn choose<T>(
    groups: &[(u8, Vec<T>)],
    random: u32,
    score: impl Fn(&T) -> Option<Score>,
) -> Option<&T> {
    let drawn = drawn(groups, random)?;
    let best_in = |index: usize| {
        let replicas = &groups[index].1;
        let (before, after) = replicas.split_at((random / 100) as usize % replicas.len());
        let scored = after.iter().chain(before).filter_map(|replica| Some((score(replica)?, replica)));
        scored.min_by_key(|(score, _)| *score)
    };
    let mut fallback = None;
    for (score, replica) in (drawn..groups.len()).chain(0..drawn).filter_map(best_in) {
        if !score.is_avoided {
            return Some(replica);
        }
        fallback = fallback.or(Some(replica));
    }
    fallback
}

/// Returns the value of the sticky cookie for a replica. It is a hash, which all nodes compute alike. The virtual
/// address and the revision are part of it because clients do not know them.
pub(crate) fn sticky_token(
    service: &ServiceKey,
    virtual_address: Option<Ipv4Addr>,
    revision: RevisionNumber,
    address: Ipv4Addr,
) -> u32 {
    let salt = virtual_address.unwrap_or(Ipv4Addr::UNSPECIFIED);
    let hash = digest(&SHA256, format!("{service} {salt} {revision} {address}").as_bytes());
    hash.as_ref().first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes))
}

/// Iterates over the tokens in the cookies with this name. Routes with nested paths can each have set one.
pub(crate) fn sticky_tokens<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = u32> {
    let cookies =
        headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies.filter_map(move |cookie| {
        let value = cookie.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"=")?;
        u32::from_str_radix(str::from_utf8(value).ok()?, 16).ok()
    })
}

/// Returns the `Set-Cookie` header for a token, without the attribute `Secure`.
pub(crate) fn sticky_cookie(name: &str, token: u32, path: &str) -> String {
    format!("{name}={token:08x}; Path={path}; HttpOnly; SameSite=Lax")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::testing::{headers, seeded};

    #[test]
    fn shares_hold_whatever_the_load_and_equal_replicas_get_equal_parts() {
        let groups = [(10, vec![0]), (90, vec![1, 2, 3])];
        let mut counts = [0; 4];
        for random in 0..300 {
            let score = |replica: &usize| Some(Score { is_avoided: false, load: u32::from(*replica == 0) });
            counts[*choose(&groups, random, score).unwrap()] += 1;
        }
        assert_eq!(counts, [30, 90, 90, 90]);
    }

    #[test]
    fn finds_tokens_only_under_the_exact_name() {
        let cookies = headers(&[("cookie", "xid=1; id=0000002a; idx=2"), ("cookie", "id=zz;id=7")]);
        assert_eq!(sticky_tokens(&cookies, "id").collect::<Vec<_>>(), [42, 7]);
    }

    fn group() -> impl Strategy<Value = Vec<Option<Score>>> {
        let score = (any::<bool>(), 0..4u32).prop_map(|(is_avoided, load)| Score { is_avoided, load });
        proptest::collection::vec(proptest::option::of(score), 1..4)
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn chooses_the_least_loaded_working_replica(new in group(), old in group(), random: u32) {
            let best = |group: &[Option<Score>]| group.iter().flatten().min().copied();
            let (drawn, other) = if random % 100 < 30 { (best(&new), best(&old)) } else { (best(&old), best(&new)) };
            let working = |score: Option<Score>| score.filter(|score| !score.is_avoided);
            let expected = working(drawn).or(working(other)).or(drawn).or(other);
            let groups = [(30, new), (70, old)];
            prop_assert_eq!(choose(&groups, random, |score| *score).copied().flatten(), expected);
        }
    }
}
