//! Connects this host with the other hosts of the overlay.

use std::{collections::BTreeSet, net::Ipv4Addr};

use super::{Connected, Network};
use crate::{
    Encryption, Nat, Overlay, Peer,
    error::Error,
    firewall::tunnel::VxlanPeers,
    overlay::{self, LocalEnd, Tunnels},
};

impl Network {
    /// Whether the kernel can encrypt the packets to other hosts.
    pub fn can_encrypt(&self) -> bool {
        self.encrypted_tunnel.is_some()
    }

    /// Changes [`Overlay::address`] for the next [`Network::connect`].
    pub fn set_address(&self, address: Ipv4Addr, nat: Nat) {
        *self.overlay.lock() = self.config.overlay.map(|overlay| (Overlay { address, ..overlay }, nat));
    }

    /// Connects the sandboxes of this host with those of exactly these peers, by address. With `encryption`, packets to
    /// peers that have a key are encrypted, and other packets from them are dropped.
    ///
    /// Connections that an earlier process made are kept until the first call. A peer whose subnet is already in use is
    /// excluded and logged. Tunnels without peers are deleted. A call with the same arguments does nothing;
    /// [`Network::repair`] restores damaged tunnels.
    pub fn connect(&self, peers: &[Peer], encryption: Option<&Encryption>) -> Result<(), Error> {
        let _open = self.require_open()?;
        if self.config.overlay.is_none() && !peers.is_empty() {
            return Err(Error::NoOverlay);
        }
        let mut known = self.connected.lock();
        let wanted = Connected {
            overlay: *self.overlay.lock(),
            peers: peers.to_vec(),
            encryption: encryption.cloned(),
        };
        if known.as_ref() == Some(&wanted) {
            return Ok(());
        }
        for error in self.update_tunnels(&wanted)? {
            tracing::error!(%error, "a host of the overlay is excluded");
        }
        *known = Some(wanted);
        Ok(())
    }

    /// Updates the tunnels and their firewall rules, and returns the reasons why peers are excluded.
    pub(super) fn update_tunnels(&self, wanted: &Connected) -> Result<Vec<Error>, Error> {
        let Some((overlay, nat)) = &wanted.overlay else { return Ok(Vec::new()) };
        let own = self.config.subnet;
        let (usable, excluded) =
            overlay::usable(&mut self.factory.host(), &self.names, (own, overlay), &wanted.peers)?;
        let encryption = self.encrypted_tunnel.as_ref().zip(wanted.encryption.as_ref());
        let tunnels = Tunnels::to(&usable, encryption.is_some());
        self.balancer.lock().sandbox_subnets.extend(usable.iter().map(|peer| peer.subnet));
        let addresses = tunnels
            .plain
            .iter()
            .flat_map(|peer| {
                [peer.address, *peer.endpoint().ip()].into_iter().chain(peer.path.sources.clone())
            })
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        let are_moved = tunnels.vxlan_port() != Overlay::PORT;
        *self.excluded.lock() = excluded.iter().map(ToString::to_string).collect();
        let versions = self.factory.versions();
        let end = LocalEnd {
            names: &self.names,
            own,
            versions,
            overlay,
            nat: *nat,
            all: &wanted.peers,
            mtu: self.config.mtu,
        };
        let gateway =
            |peer: &Peer| (overlay::ethernet_address(end, peer.address, peer.subnet), peer.subnet.gateway());
        let gateways = usable.iter().map(gateway).collect();
        self.firewall.lock().set_peers(VxlanPeers { addresses, are_moved, gateways })?;
        overlay::connect(&mut self.factory.host(), encryption, end, &tunnels)?;
        if let Some(hosts) = self.probes.as_ref().and_then(|probes| probes.lock().repeat(&usable)) {
            self.firewall.lock().reveal_clients(hosts)?;
        }
        Ok(excluded)
    }

    /// Returns the reasons why hosts of the overlay are excluded, for people.
    pub fn unreachable_peers(&self) -> Vec<String> {
        self.excluded.lock().clone()
    }

    /// Returns the configured packet size of sandboxes in bytes; `None` if the kernel's default applies.
    pub fn mtu(&self) -> Option<u32> {
        self.config.mtu
    }
}
