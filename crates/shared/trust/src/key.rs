//! Private keys (ECDSA over P-256), which are generated on the host that uses them.
//!
//! A node's key never leaves its host. The host sends a [`CertificateRequest`], which proves possession of the key.
//! Keys are kept as PKCS#8 and wiped when dropped, except for the copy inside ring, which ring does not wipe.

use std::fmt;

use rcgen::{
    CertificateParams, DistinguishedName, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use ring::{
    hkdf,
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::prelude::{FromDer as _, X509CertificationRequest};
use zeroize::Zeroizing;

use crate::{
    pem::{self, PemError},
    random::RandomError,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error(transparent)]
    Random(#[from] RandomError),
    #[error("this is not a private key of wharf: expected ECDSA over P-256 as PKCS#8")]
    NotOurs,
    #[error("the private key is damaged")]
    Pem(#[from] PemError),
}

/// A private key, of a CA or of a node.
pub(crate) struct PrivateKey {
    pkcs8: Zeroizing<Vec<u8>>,
    pair: EcdsaKeyPair,
}

impl PrivateKey {
    pub(crate) fn generate() -> Result<PrivateKey, KeyError> {
        let made = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new());
        PrivateKey::from_pkcs8(made.map_err(|_| RandomError)?.as_ref())
    }

    pub(crate) fn from_pkcs8(pkcs8: &[u8]) -> Result<PrivateKey, KeyError> {
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8, &SystemRandom::new());
        let pair = pair.map_err(|_| KeyError::NotOurs)?;
        Ok(PrivateKey { pkcs8: Zeroizing::new(pkcs8.to_vec()), pair })
    }

    pub(crate) fn pkcs8(&self) -> &[u8] {
        &self.pkcs8
    }
}

impl PublicKeyData for PrivateKey {
    fn der_bytes(&self) -> &[u8] {
        self.pair.public_key().as_ref()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for PrivateKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = self.pair.sign(&SystemRandom::new(), message);
        Ok(signature.map_err(|_| rcgen::Error::RingUnspecified)?.as_ref().to_vec())
    }
}

/// The private key of one node in one role.
pub struct NodeKey(PrivateKey);

impl NodeKey {
    pub fn generate() -> Result<NodeKey, KeyError> {
        PrivateKey::generate().map(NodeKey)
    }

    /// Returns a signing request for this key.
    pub fn request(&self) -> Result<CertificateRequest, RequestError> {
        let mut params = CertificateParams::default();
        // The CA sets all names and ignores those in a request.
        params.distinguished_name = DistinguishedName::new();
        let made = params.serialize_request(&self.0).map_err(|_| RequestError::Unsigned)?;
        CertificateRequest::from_der(made.der())
    }

    pub fn to_pem(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::new());
        pem::write(pem::PRIVATE_KEY, self.0.pkcs8(), &mut text);
        text
    }

    pub fn from_pem(text: &str) -> Result<NodeKey, KeyError> {
        let [pkcs8] = pem::read(text)?.exactly([pem::PRIVATE_KEY])?;
        PrivateKey::from_pkcs8(&pkcs8).map(NodeKey)
    }

    /// Derives another secret of 32 bytes from this key. Each purpose gets a different one.
    pub(crate) fn derive(&self, purpose: &'static [u8]) -> Zeroizing<[u8; 32]> {
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, b"wharf node key");
        let extracted = salt.extract(self.0.pkcs8());
        let mut secret = Zeroizing::new([0; 32]);
        // Fails only for lengths above 255 hashes.
        let expanded = extracted.expand(&[purpose], hkdf::HKDF_SHA256).and_then(|okm| okm.fill(&mut *secret));
        assert!(expanded.is_ok(), "32 bytes are one hash");
        secret
    }

    /// The public key as SubjectPublicKeyInfo in DER, as it appears in the certificate.
    pub(crate) fn public(&self) -> Vec<u8> {
        self.0.subject_public_key_info()
    }

    pub(crate) fn as_rustls(&self) -> PrivateKeyDer<'_> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.0.pkcs8()))
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeKey(..)")
    }
}

/// A certificate signing request (PKCS#10, RFC 2986) whose signature has been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateRequest {
    der: Vec<u8>,
    /// SubjectPublicKeyInfo in DER.
    public_key: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("the certificate request has {0} bytes; at most {max} are allowed", max = CertificateRequest::MAX_BYTES)]
    TooLong(usize),
    #[error("the certificate request cannot be read: it is not PKCS#10 in DER")]
    Malformed,
    #[error("the certificate request has an unsupported kind of key; wharf uses ECDSA over P-256")]
    Key,
    #[error("the certificate request is not signed with its own key")]
    Unsigned,
}

impl CertificateRequest {
    pub const MAX_BYTES: usize = 2_048;

    /// Parses and verifies a request from a peer. Ignores the names and extensions in it.
    pub fn from_der(der: &[u8]) -> Result<CertificateRequest, RequestError> {
        if der.len() > CertificateRequest::MAX_BYTES {
            return Err(RequestError::TooLong(der.len()));
        }
        let (rest, request) = X509CertificationRequest::from_der(der).map_err(|_| RequestError::Malformed)?;
        if !rest.is_empty() {
            return Err(RequestError::Malformed);
        }
        let public_key = request.certification_request_info.subject_pki.raw;
        if !is_p256(public_key) {
            return Err(RequestError::Key);
        }
        request.verify_signature().map_err(|_| RequestError::Unsigned)?;
        Ok(CertificateRequest { der: der.to_vec(), public_key: public_key.to_vec() })
    }

    pub fn der(&self) -> &[u8] {
        &self.der
    }

    pub(crate) fn public_key(&self) -> &[u8] {
        &self.public_key
    }
}

/// Whether a SubjectPublicKeyInfo is an uncompressed point on P-256, the only form that wharf writes (RFC 5480 section
/// 2).
pub(crate) fn is_p256(public_key: &[u8]) -> bool {
    const PREFIX: [u8; 27] = [
        0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86,
        0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00, 0x04,
    ];
    const POINT_BYTES: usize = 64;
    public_key.len() == PREFIX.len() + POINT_BYTES && public_key.starts_with(&PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_survives_encoding() {
        let key = NodeKey::generate().unwrap();
        let again = NodeKey::from_pem(&key.to_pem()).unwrap();
        assert_eq!(key.public(), again.public());
        assert!(is_p256(&key.public()));
        assert_eq!(format!("{key:?}"), "NodeKey(..)");
    }

    #[test]
    fn request_contains_the_public_key() {
        let key = NodeKey::generate().unwrap();
        let request = key.request().unwrap();
        assert_eq!(request.public_key(), key.public());
        assert_eq!(CertificateRequest::from_der(request.der()), Ok(request));
    }

    #[test]
    fn corrupted_request_is_refused() {
        let request = NodeKey::generate().unwrap().request().unwrap();
        for at in 0..request.der().len() {
            let mut changed = request.der().to_vec();
            changed[at] ^= 1;
            // Some bytes of the signature algorithm's identifier are ignored, but the key must never change.
            if let Ok(read) = CertificateRequest::from_der(&changed) {
                assert_eq!(read.public_key(), request.public_key(), "byte {at}");
            }
        }
        let mut longer = request.der().to_vec();
        longer.push(0);
        assert_eq!(CertificateRequest::from_der(&longer), Err(RequestError::Malformed));
        assert_eq!(CertificateRequest::from_der(&[0; 3_000]), Err(RequestError::TooLong(3_000)));
    }

    #[test]
    fn refuses_keys_other_than_p256() {
        for algorithm in [&rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let request = CertificateParams::default().serialize_request(&key).unwrap();
            assert_eq!(CertificateRequest::from_der(request.der()), Err(RequestError::Key));
            assert_eq!(NodeKey::from_pem(&to_pem(&key)).unwrap_err(), KeyError::NotOurs);
        }
    }

    fn to_pem(key: &rcgen::KeyPair) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::new());
        pem::write(pem::PRIVATE_KEY, key.serialized_der(), &mut text);
        text
    }
}
