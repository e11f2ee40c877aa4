//! The keys of encrypted tunnels between hosts: Curve25519, as WireGuard uses them.

use std::fmt;

/// Identifies a host to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey([u8; 32]);

/// The secret half of a key, which never leaves its host.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey([u8; 32]);

/// How this host encrypts: see [`crate::Network::connect`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encryption {
    pub key: PrivateKey,
    /// The public half of `key`.
    pub public: PublicKey,
}

impl PublicKey {
    pub const fn new(bytes: [u8; 32]) -> PublicKey {
        PublicKey(bytes)
    }

    pub(crate) fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl PrivateKey {
    pub const fn new(bytes: [u8; 32]) -> PrivateKey {
        PrivateKey(bytes)
    }

    pub(crate) fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("PrivateKey(..)")
    }
}
