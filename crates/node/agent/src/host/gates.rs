//! The gates of the replicas that can sleep, and the signs of their use. `agent_core/src/sleep.rs` decides about them.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use agent_core::{GateOrder, GateState};
use model::{Protocol, ReplicaId};
use network::{Knock, Listener, Passage};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Host;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The clients of further connections repeat their packets themselves.
const MAX_HELD: usize = 1_024;

/// The first port that the kernel chooses by itself, as for the questions of a resolver. Source: ip(7).
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

#[derive(Debug, Default)]
pub(crate) struct Gates {
    all: Mutex<HashMap<ReplicaId, Arc<Gate>>>,
    /// Each command of a user in a replica holds a reference.
    visits: Mutex<HashMap<ReplicaId, std::sync::Weak<()>>>,
}

#[derive(Debug)]
pub(crate) struct Gate {
    pub(crate) inner: network::Gate,
    /// `None` while the gate is open.
    held: Mutex<Option<Held>>,
    /// Notifies after each opening.
    pub(crate) opened: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Held {
    knocks: Vec<Knock>,
    /// The TCP ports of the programs before their sleep. Empty if an earlier agent has stopped them.
    ports: BTreeSet<u16>,
    /// The names of their processes, likewise.
    commands: BTreeSet<String>,
}

impl Gates {
    pub(crate) fn closed(&self, replica: ReplicaId) -> Option<Arc<Gate>> {
        self.all.lock().get(&replica).filter(|gate| gate.held.lock().is_some()).cloned()
    }

    pub(crate) fn is_watched(&self, replica: ReplicaId) -> bool {
        self.all.lock().contains_key(&replica)
    }

    /// Keeps a replica awake until the result is dropped.
    pub(crate) fn visit(&self, replica: ReplicaId) -> Arc<()> {
        let mut visits = self.visits.lock();
        visits.retain(|_, visit| visit.strong_count() > 0);
        let visit = visits.get(&replica).and_then(std::sync::Weak::upgrade).unwrap_or_default();
        visits.insert(replica, Arc::downgrade(&visit));
        visit
    }

    pub(super) fn forget(&self, replica: ReplicaId) {
        // The kernel takes some time to close the sockets, so that happens without the lock.
        let gate = self.all.lock().remove(&replica);
        gate.inspect(|gate| gate.opened.send_replace(()));
    }
}

impl Gate {
    /// Reads the connections that have arrived, and holds them if the gate is closed. Returns whether there were any.
    pub(crate) fn receive(&self) -> std::io::Result<bool> {
        let (mut held, mut count) = (self.held.lock(), 0);
        // A busy replica gets new ones all the time.
        while count < MAX_HELD
            && let Some(knock) = self.inner.receive()?
        {
            count += 1;
            held.iter_mut()
                .filter(|held| held.knocks.len() < MAX_HELD)
                .for_each(|held| held.knocks.push(knock.clone()));
        }
        Ok(count > 0)
    }

    /// Iterates over the ports with waiting clients at which a program is expected: as before the sleep, or as declared.
    pub(crate) fn awaited_ports(&self, declared: &[u16]) -> BTreeSet<u16> {
        let held = self.held.lock();
        let Some(Held { knocks, ports, .. }) = &*held else { return BTreeSet::new() };
        let is_expected =
            |port: &u16| if ports.is_empty() { declared.contains(port) } else { ports.contains(port) };
        knocks.iter().filter_map(Knock::port).filter(is_expected).collect()
    }

    /// Whether one of these processes has a name that none had before the sleep.
    pub(crate) fn has_new_commands(&self, pids: &[i32]) -> bool {
        let present = command_names(pids);
        self.held
            .lock()
            .as_ref()
            .is_some_and(|held| !held.commands.is_empty() && !present.is_subset(&held.commands))
    }

    fn close(&self, held: Held) -> Result<(), BoxError> {
        self.held.lock().get_or_insert(held);
        Ok(self.inner.set(Passage::Closed)?)
    }

    fn open(&self) -> Result<(), BoxError> {
        self.inner.set(Passage::Open)?;
        self.receive()?;
        for knock in self.held.lock().take().unwrap_or_default().knocks {
            // The client repeats a lost packet.
            let _is_lost = self.inner.repeat(&knock).is_err();
        }
        self.opened.send_replace(());
        Ok(())
    }
}

impl Host {
    /// Executes [`agent_core::Action::Gate`].
    pub(crate) fn set_gate(&self, replica: ReplicaId, order: GateOrder) -> Result<GateState, BoxError> {
        let gate = self.gate(replica)?;
        let is_closed = match order {
            GateOrder::Close => gate.close(Held::default()).map(|()| true)?,
            GateOrder::Open => false,
            GateOrder::CloseIfUnused => {
                let tcp = self.listeners(replica)?.into_iter().filter(|it| it.protocol == Protocol::Tcp);
                let (ports, commands) = (
                    tcp.map(|listener| listener.port).collect(),
                    command_names(&self.main_processes(replica).unwrap_or_default()),
                );
                gate.close(Held { knocks: Vec::new(), ports, commands })?;
                // Each connection that the rule has missed is known by now.
                !self.has_clients(replica)?
            }
        };
        if !is_closed {
            gate.open()?;
        }
        Ok(if is_closed { GateState::Closed } else { GateState::Open })
    }

    /// Whether a replica has a client, or has had a new one since the last call. The clients of a UDP port are invisible.
    pub(crate) fn has_clients(&self, replica: ReplicaId) -> Result<bool, BoxError> {
        let serves_udp = |it: &Listener| it.protocol == Protocol::Udp && it.port < FIRST_EPHEMERAL_PORT;
        Ok(self.gate(replica)?.receive()?
            || self.gates.visits.lock().get(&replica).is_some_and(|visit| visit.strong_count() > 0)
            || self.network.visit(&replica.to_string(), network::has_callers).ok_or(GONE)??
            || self.listeners(replica)?.iter().any(serves_udp))
    }

    /// Returns the ports of a replica that others can reach.
    pub(crate) fn listeners(&self, replica: ReplicaId) -> Result<Vec<Listener>, BoxError> {
        let mut all = self.network.visit(&replica.to_string(), network::listeners).ok_or(GONE)??;
        all.retain(|listener| !listener.address.to_canonical().is_loopback());
        Ok(all)
    }

    fn main_processes(&self, replica: ReplicaId) -> Option<Vec<i32>> {
        let main = self.running(replica, &self.sandbox(replica)?.template.main.name).ok()?;
        self.runtime.processes(&super::runtime_id(&main).ok()?).ok()
    }

    fn gate(&self, replica: ReplicaId) -> Result<Arc<Gate>, BoxError> {
        if let Some(gate) = self.gates.all.lock().get(&replica) {
            return Ok(Arc::clone(gate));
        }
        let inner = self.network.gate(&replica.to_string())?.ok_or(GONE)?;
        let gate = Arc::new(Gate { inner, held: Mutex::default(), opened: watch::Sender::default() });
        Ok(Arc::clone(self.gates.all.lock().entry(replica).or_insert(gate)))
    }
}

fn command_names(pids: &[i32]) -> BTreeSet<String> {
    pids.iter().filter_map(|pid| std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()).collect()
}

const GONE: &str = "the sandbox of the replica is gone";
