//! Allocates the addresses of one subnet to sandboxes.
//!
//! Pure. Invariants: no two ids hold the same address, an id holds one address, and only usable addresses of the subnet
//! are allocated. A released address is reused as late as possible, because peers and caches that still know it must
//! not reach another sandbox. Addresses that were never used therefore come first, then the one that was released
//! longest ago.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::Ipv4Addr,
};

use crate::Subnet;

/// An error that explains why an address was not allocated or reserved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error(
        "all {count} addresses of {subnet} are taken: choose a larger subnet for this node or run fewer replicas"
    )]
    Exhausted { subnet: Subnet, count: usize },
    #[error("{address} is not an address that a sandbox may have in {subnet}")]
    Outside { address: Ipv4Addr, subnet: Subnet },
    #[error("{address} belongs to `{holder}` and cannot be reserved for `{id}`")]
    Taken { address: Ipv4Addr, holder: String, id: String },
}

/// Allocates addresses of one subnet to ids.
#[derive(Debug, Clone)]
pub struct Addresses {
    subnet: Subnet,
    by_id: BTreeMap<String, Ipv4Addr>,
    by_address: BTreeMap<Ipv4Addr, String>,
    /// Released addresses; the one that was released first comes first.
    released: VecDeque<Ipv4Addr>,
    released_set: BTreeSet<Ipv4Addr>,
    /// The position at which the search for a never-used address continues.
    cursor: Ipv4Addr,
}

impl Addresses {
    pub fn new(subnet: Subnet) -> Addresses {
        Addresses {
            subnet,
            by_id: BTreeMap::new(),
            by_address: BTreeMap::new(),
            released: VecDeque::new(),
            released_set: BTreeSet::new(),
            cursor: subnet.first_and_last_usable().0,
        }
    }

    /// Returns the address of the id, and allocates one if it has none.
    pub fn allocate(&mut self, id: &str) -> Result<Ipv4Addr, AddressError> {
        if let Some(&address) = self.by_id.get(id) {
            return Ok(address);
        }
        let address = self
            .take_unused()
            .or_else(|| self.take_released())
            .ok_or(AddressError::Exhausted { subnet: self.subnet, count: self.capacity() })?;
        self.assign(id, address);
        Ok(address)
    }

    /// Records that a running sandbox has this address. After a restart, the addresses below the highest reserved one
    /// may have been used and released moments ago, so the search for never-used addresses continues above it.
    pub fn reserve(&mut self, id: &str, address: Ipv4Addr) -> Result<(), AddressError> {
        if !self.subnet.is_usable(address) {
            return Err(AddressError::Outside { address, subnet: self.subnet });
        }
        match self.by_address.get(&address) {
            Some(holder) if holder == id => return Ok(()),
            Some(holder) => {
                return Err(AddressError::Taken { address, holder: holder.clone(), id: id.to_string() });
            }
            None => {}
        }
        self.release(id);
        if self.released_set.remove(&address) {
            self.released.retain(|rested| *rested != address);
        }
        self.cursor = self.cursor.max(self.after(address));
        self.assign(id, address);
        Ok(())
    }

    /// Releases the address of the id; does nothing if it has none.
    pub fn release(&mut self, id: &str) {
        if let Some(address) = self.by_id.remove(id) {
            self.by_address.remove(&address);
            self.released_set.insert(address);
            self.released.push_back(address);
        }
    }

    pub fn get(&self, id: &str) -> Option<Ipv4Addr> {
        self.by_id.get(id).copied()
    }

    fn assign(&mut self, id: &str, address: Ipv4Addr) {
        self.by_id.insert(id.to_string(), address);
        self.by_address.insert(address, id.to_string());
    }

    fn take_unused(&mut self) -> Option<Ipv4Addr> {
        if self.by_address.len() + self.released_set.len() >= self.capacity() {
            return None;
        }
        // This terminates: the cursor visits every address in turn, and at least one of them was never used.
        loop {
            let address = self.cursor;
            self.cursor = self.after(address);
            if !self.by_address.contains_key(&address) && !self.released_set.contains(&address) {
                return Some(address);
            }
        }
    }

    fn take_released(&mut self) -> Option<Ipv4Addr> {
        let address = self.released.pop_front()?;
        self.released_set.remove(&address);
        Some(address)
    }

    fn after(&self, address: Ipv4Addr) -> Ipv4Addr {
        let (first, last) = self.subnet.first_and_last_usable();
        if address >= last { first } else { Ipv4Addr::from_bits(address.to_bits() + 1) }
    }

    fn capacity(&self) -> usize {
        let (first, last) = self.subnet.first_and_last_usable();
        (last.to_bits() + 1).saturating_sub(first.to_bits()) as usize
    }
}
