//! Amounts of cpu and memory, and how much of them a replica reserves.

use crate::{Bytes, ContainerSpec, MilliCpu, NodeId, ReplicaTemplate};

/// An amount of cpu and memory: requested by a replica, or free on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub cpu: MilliCpu,
    pub memory: Bytes,
}

impl Amount {
    pub const NOTHING: Amount = Amount { cpu: MilliCpu(0), memory: Bytes(0) };

    pub fn plus(self, other: Amount) -> Amount {
        Amount {
            cpu: MilliCpu(self.cpu.0.saturating_add(other.cpu.0)),
            memory: Bytes(self.memory.0.saturating_add(other.memory.0)),
        }
    }

    pub fn times(self, count: u64) -> Amount {
        Amount {
            cpu: MilliCpu(self.cpu.0.saturating_mul(count)),
            memory: Bytes(self.memory.0.saturating_mul(count)),
        }
    }

    /// Subtracts an amount, saturating at 0.
    pub fn less(self, other: Amount) -> Amount {
        Amount {
            cpu: MilliCpu(self.cpu.0.saturating_sub(other.cpu.0)),
            memory: Bytes(self.memory.0.saturating_sub(other.memory.0)),
        }
    }

    /// Subtracts the amounts that become free on a node.
    pub fn beyond(self, frees: &[(NodeId, Amount)], node: NodeId) -> Amount {
        frees.iter().filter(|(on, _)| *on == node).fold(self, |wants, (_, amount)| wants.less(*amount))
    }

    pub fn at_least(self, other: Amount) -> Amount {
        Amount { cpu: self.cpu.max(other.cpu), memory: self.memory.max(other.memory) }
    }
}

impl ReplicaTemplate {
    /// Returns the resources that are reserved for one replica. Init containers run one at a time, before the others.
    pub fn reserved(&self) -> Amount {
        let containers = self.sidecars.iter().chain([&self.main]);
        let together = containers.map(ContainerSpec::reserved).fold(Amount::NOTHING, Amount::plus);
        self.init.iter().map(ContainerSpec::reserved).fold(together, Amount::at_least)
    }
}

impl ContainerSpec {
    pub fn reserved(&self) -> Amount {
        Amount { cpu: self.resources.reserved_cpu(), memory: self.resources.reserved_memory() }
    }
}
