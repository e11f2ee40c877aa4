//! The key with which a node encrypts the packets of its replicas to other nodes: Curve25519, for WireGuard.
//!
//! It is derived from the private key of the node's certificate. It therefore needs no file, and is replaced whenever the
//! certificate is renewed.

use std::fmt;

use x25519_dalek::{PublicKey, StaticSecret};

use crate::tls::Credentials;

#[derive(Clone)]
pub struct TunnelKeyPair {
    private: StaticSecret,
    public: [u8; 32],
}

impl TunnelKeyPair {
    pub fn of(credentials: &Credentials) -> TunnelKeyPair {
        let private = StaticSecret::from(*credentials.key().derive(b"wireguard"));
        let public = PublicKey::from(&private).to_bytes();
        TunnelKeyPair { private, public }
    }

    pub fn private(&self) -> &[u8; 32] {
        self.private.as_bytes()
    }

    pub fn public(&self) -> [u8; 32] {
        self.public
    }
}

impl fmt::Debug for TunnelKeyPair {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("TunnelKeyPair").field("public", &self.public).finish_non_exhaustive()
    }
}
