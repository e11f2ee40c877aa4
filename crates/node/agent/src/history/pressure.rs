//! Finds lasting shortages of memory and processor time, and the services that cause them.

use model::{Pressure, ServiceKey};

/// The share of a resource above which it is short, and below which the shortage ends.
const SHORT: f32 = 0.92;
const RELIEVED: f32 = 0.85;

/// The number of measurements after which a shortage is reported: one minute for memory, two for the processors.
pub(super) const MEMORY_ROUNDS: u32 = 6;
pub(super) const CPU_ROUNDS: u32 = 12;

/// The same if other programs use most of the processors. Builds and backups do that for a while, and yield to replicas.
pub(super) const FOREIGN_CPU_ROUNDS: u32 = 1_080;

#[derive(Debug, Default)]
pub(super) struct Shortage {
    rounds: u32,
    /// The latest of these in which services used half of the resource.
    own_rounds: u32,
}

impl Shortage {
    /// Adds a measurement, in shares of the host. The limits are the numbers of rounds with and without services as the cause.
    pub(super) fn add(
        &mut self,
        used: f32,
        mut services: Vec<(f32, &ServiceKey)>,
        [own_limit, limit]: [u32; 2],
    ) -> Option<Pressure> {
        let is_short = used >= if self.rounds == 0 { SHORT } else { RELIEVED };
        let is_own = is_short && services.iter().map(|(share, _)| share).sum::<f32>() >= 0.5;
        self.rounds = if is_short { self.rounds + 1 } else { 0 };
        self.own_rounds = if is_own { self.own_rounds + 1 } else { 0 };
        services.retain(|(share, _)| *share >= 0.1);
        services.sort_by(|one, other| other.0.total_cmp(&one.0));
        (self.own_rounds >= own_limit || self.rounds >= limit).then(|| Pressure {
            used_percent: (used.min(1.0) * 100.0) as u8,
            services: services.into_iter().map(|(_, key)| key.clone()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_shortage_is_reported_with_its_large_users() {
        let key = |name: &str| ServiceKey { namespace: "shop".parse().unwrap(), name: name.parse().unwrap() };
        let ([web, db, tiny], mut shortage) = (["web", "db", "tiny"].map(key), Shortage::default());
        let mut add = |used| shortage.add(used, vec![(0.2, &web), (0.01, &tiny), (0.6, &db)], [3, 100]);
        assert!([1.0, 1.0, 0.8, 1.0, 0.9].into_iter().all(|used| add(used).is_none()));
        assert_eq!(add(1.0), Some(Pressure { used_percent: 100, services: vec![db.clone(), web.clone()] }));
        assert_eq!(add(0.8), None);
    }
}
