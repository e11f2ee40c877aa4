//! Chooses the next node to copy an image from, and decides when to give up. Pure, so that the tests can simulate many
//! nodes.

use std::time::Duration;

use agent_core::ActionError;
use fastrand::Rng;
use model::Digest;

/// Retry period while all nodes with the image are busy or unreachable. The next attempt reuses complete layers.
const RETRY_PERIOD: Duration = Duration::from_secs(30);
/// The time after which no further node is asked if a registry has the image too.
const SHORT_SEARCH: Duration = Duration::from_secs(3);
/// Pause between retries, in milliseconds: about the transfer time of a small layer.
const RETRY_PAUSE_MS: std::ops::Range<u64> = 100..500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Patience {
    /// There is another source.
    Short,
    Long,
}

/// The reason why a node did not serve an image.
pub(super) struct Refusal {
    pub(super) kind: RefusalKind,
    pub(super) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RefusalKind {
    /// The node lacks a part of the image, or the image is for a different platform.
    Unusable,
    Unreachable,
    Busy,
}

pub(super) enum Step<G> {
    Ask(G),
    /// Request the list of nodes again after a pause.
    Retry(Duration),
    GiveUp(ActionError),
}

/// The search of one node for one image. `G` identifies a node that has it.
pub(super) struct Search<G> {
    random: Rng,
    patience: Patience,
    sources: Vec<G>,
    refusals: Vec<Refusal>,
}

impl<G> Search<G> {
    pub(super) fn new(random: Rng, patience: Patience) -> Search<G> {
        Search { random, patience, sources: Vec::new(), refusals: Vec::new() }
    }

    /// Sets the nodes that currently have the image. Returns whether there are any. They are tried in random order,
    /// which spreads the load.
    pub(super) fn found(&mut self, sources: Vec<G>) -> bool {
        self.sources = sources;
        self.random.shuffle(&mut self.sources);
        self.refusals.clear();
        !self.sources.is_empty()
    }

    pub(super) fn refused(&mut self, refusal: Refusal) {
        self.refusals.push(refusal);
    }

    /// Returns the next step. `elapsed` is the time since the search began.
    pub(super) fn next(&mut self, image: &Digest, elapsed: Duration) -> Step<G> {
        let has_time = self.patience == Patience::Long || elapsed <= SHORT_SEARCH;
        if has_time && let Some(source) = self.sources.pop() {
            return Step::Ask(source);
        }
        let kind = self.refusals.iter().map(|refusal| refusal.kind).max().unwrap_or(RefusalKind::Unusable);
        if has_time && kind > RefusalKind::Unusable && elapsed <= RETRY_PERIOD {
            return Step::Retry(Duration::from_millis(self.random.u64(RETRY_PAUSE_MS)));
        }
        let reasons: Vec<&str> = self.refusals.iter().map(|refusal| refusal.reason.as_str()).collect();
        let reason = format!("image {image} cannot be copied from another node: {}", reasons.join("; "));
        Step::GiveUp(match kind {
            RefusalKind::Busy => ActionError::of_node(reason),
            // Another node may be able to reach a source, so the replica should be placed elsewhere.
            RefusalKind::Unusable | RefusalKind::Unreachable => ActionError::of_replica(reason),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{cmp::Reverse, collections::BinaryHeap};

    use super::*;
    use crate::images::copy::serve::MAX_CONCURRENT_PARTS;

    const NODES: usize = 100;
    const LAYERS: usize = 5;
    /// The number of layers that the image store fetches in parallel.
    const LAYERS_AT_ONCE: usize = 3;
    /// The transfer time of a layer.
    const LAYER_MS: u64 = 1_000;

    struct Node {
        search: Search<usize>,
        /// Layers whose transfer has not started.
        missing: usize,
        fetching: usize,
        from: usize,
        is_refused: bool,
        has_image: bool,
        /// Layers that the node is sending now, and the total number that it has sent.
        sending: usize,
        sent: usize,
    }

    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    enum Event {
        Search,
        LayerDone,
    }

    /// A cluster in which all nodes need an image that only the first one has. Time is virtual.
    struct Cluster {
        image: Digest,
        now_ms: u64,
        events: BinaryHeap<Reverse<(u64, usize, Event)>>,
        nodes: Vec<Node>,
    }

    impl Cluster {
        fn new(seed: u64) -> Cluster {
            let node = |number: usize| Node {
                search: Search::new(Rng::with_seed(seed * 1_000 + number as u64), Patience::Long),
                missing: LAYERS,
                fetching: 0,
                from: 0,
                is_refused: false,
                has_image: number == 0,
                sending: 0,
                sent: 0,
            };
            Cluster {
                image: Digest::of(b"image"),
                now_ms: 0,
                events: (1..NODES).map(|node| Reverse((0, node, Event::Search))).collect(),
                nodes: (0..NODES).map(node).collect(),
            }
        }

        fn run(&mut self) {
            while let Some(Reverse((at, node, event))) = self.events.pop() {
                self.now_ms = at;
                match event {
                    Event::Search => {
                        let sources = (0..NODES).filter(|other| self.nodes[*other].has_image).collect();
                        self.nodes[node].search.found(sources);
                        self.next_step(node);
                    }
                    Event::LayerDone => {
                        let from = self.nodes[node].from;
                        self.nodes[from].sending -= 1;
                        self.nodes[from].sent += 1;
                        self.nodes[node].fetching -= 1;
                        self.fetch_layers(node);
                    }
                }
            }
        }

        fn next_step(&mut self, node: usize) {
            match self.nodes[node].search.next(&self.image, Duration::ZERO) {
                Step::Ask(source) => {
                    (self.nodes[node].from, self.nodes[node].is_refused) = (source, false);
                    self.fetch_layers(node);
                }
                Step::Retry(pause) => {
                    self.events.push(Reverse((self.now_ms + pause.as_millis() as u64, node, Event::Search)));
                }
                Step::GiveUp(error) => panic!("{error}"),
            }
        }

        fn fetch_layers(&mut self, node: usize) {
            let from = self.nodes[node].from;
            while self.nodes[node].missing > 0
                && self.nodes[node].fetching < LAYERS_AT_ONCE
                && !self.nodes[node].is_refused
            {
                if self.nodes[from].sending == MAX_CONCURRENT_PARTS {
                    self.nodes[node].is_refused = true;
                } else {
                    self.nodes[from].sending += 1;
                    self.nodes[node].missing -= 1;
                    self.nodes[node].fetching += 1;
                    self.events.push(Reverse((self.now_ms + LAYER_MS, node, Event::LayerDone)));
                }
            }
            let Node { missing, fetching, .. } = self.nodes[node];
            if fetching == 0 && missing == 0 {
                self.nodes[node].has_image = true;
            } else if fetching == 0 {
                let busy = Refusal { kind: RefusalKind::Busy, reason: "busy".to_owned() };
                self.nodes[node].search.refused(busy);
                self.next_step(node);
            }
        }
    }

    #[test]
    fn the_source_of_a_new_image_serves_only_a_few_of_a_hundred_nodes() {
        for seed in 0..20 {
            let mut cluster = Cluster::new(seed);
            cluster.run();
            assert!(cluster.nodes.iter().all(|node| node.has_image));
            // If the source served all nodes, it would send 99 copies, which would take 50 times as long as one.
            let (copies, one_ms) = (cluster.nodes[0].sent.div_ceil(LAYERS), 2 * LAYER_MS);
            assert!(
                copies <= 15 && cluster.now_ms <= 8 * one_ms,
                "seed {seed}: {copies}, {} ms",
                cluster.now_ms
            );
        }
    }
}
