//! The key with which this node encrypts the packets of its replicas to other nodes.
//!
//! Both ends of a connection have to encrypt, so a node does not use a key that others do not know. A new key is
//! announced to the leader first. The earlier one stays in use until the leader lists the new one, which tells all
//! other nodes at the same time. A node that has no session then keeps the earlier key, and cannot reach this node
//! until it has one again.

use model::{NodeEncryption, TunnelKey};
use network::{Encryption, PrivateKey, PublicKey};
use parking_lot::Mutex;
use trust::tunnel_key::TunnelKeyPair;

#[derive(Debug, Default)]
pub(crate) struct TunnelKeys(Mutex<Keys>);

#[derive(Debug, Default)]
struct Keys {
    /// `None` if this node cannot encrypt, or other nodes do not know its key yet.
    used: Option<TunnelKeyPair>,
    /// Keys that the leader has not listed yet, the oldest first.
    announced: Vec<TunnelKeyPair>,
}

impl TunnelKeys {
    /// Uses a key that other nodes know from an earlier agent.
    pub(crate) fn resume(&self, key: TunnelKeyPair) {
        self.0.lock().used = Some(key);
    }

    /// Notes the key that the next message to the leader contains, and returns its public half.
    pub(crate) fn announce(&self, key: TunnelKeyPair) -> TunnelKey {
        let public = TunnelKey(key.public());
        let mut keys = self.0.lock();
        keys.announced.retain(|earlier| earlier.public() != key.public());
        keys.announced.push(key);
        public
    }

    /// Uses an announced key as soon as the leader lists it.
    pub(crate) fn listed(&self, own: NodeEncryption) {
        let mut keys = self.0.lock();
        let is_listed = |key: &TunnelKeyPair| own == NodeEncryption::With(TunnelKey(key.public()));
        if let Some(index) = keys.announced.iter().position(is_listed) {
            let key = keys.announced.drain(..=index).next_back();
            keys.used = key;
        }
    }

    pub(super) fn encryption(&self) -> Option<Encryption> {
        let keys = self.0.lock();
        let used = keys.used.as_ref()?;
        Some(Encryption { key: PrivateKey::new(*used.private()), public: PublicKey::new(used.public()) })
    }
}
