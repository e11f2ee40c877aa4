//! The public keys of an issuer (RFC 7517), and the verification of signatures with them by `ring`.

use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind, Header,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::ErrorKind,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, KeyOperations, PublicKeyUse},
    signature::{Error, Verifier},
};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Value as Json, json};

/// GitHub and GitLab use RS256. HMAC must never be added: it would use a public key as the secret.
pub(crate) const ALGORITHMS: [Algorithm; 5] =
    [Algorithm::RS256, Algorithm::RS384, Algorithm::RS512, Algorithm::ES256, Algorithm::ES384];

/// The most bytes of the usable keys of a set, which is stored. An RSA key has about 500.
const MAX_BYTES: usize = 32 << 10;

/// The keys of an issuer that can verify ID tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Jwk>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("the answer is not a JSON Web Key Set")]
    Malformed,
    #[error("the signing keys have more than {MAX_BYTES} bytes")]
    TooLarge,
}

impl KeySet {
    /// Ignores keys of other types and purposes, as RFC 7517 recommends in section 5.
    pub fn parse(json: &[u8]) -> Result<KeySet, KeySetError> {
        let set: Json = serde_json::from_slice(json).map_err(|_| KeySetError::Malformed)?;
        let listed = set["keys"].as_array().ok_or(KeySetError::Malformed)?;
        let parsed = listed.iter().filter_map(|key| serde_json::from_value::<Jwk>(key.clone()).ok());
        let mut keys: Vec<Jwk> = parsed.filter(|key| ALGORITHMS.iter().any(|one| fits(key, *one))).collect();
        keys.iter_mut().for_each(|key| key.common.x509_chain = None);
        // An issuer may list the same keys in varying order.
        keys.sort_by(|a, b| a.common.key_id.cmp(&b.common.key_id));
        let keys = KeySet(keys);
        if keys.to_json().len() > MAX_BYTES { Err(KeySetError::TooLarge) } else { Ok(keys) }
    }

    pub fn to_json(&self) -> String {
        json!({ "keys": self.0 }).to_string()
    }

    /// Returns the keys that may have signed a token with this header.
    pub(crate) fn for_header<'a>(&'a self, header: &'a Header) -> impl Iterator<Item = DecodingKey> {
        // Fails if it is installed already.
        let _ = RING.install_default();
        let named = self.0.iter().filter(|key| header.kid.is_none() || key.common.key_id == header.kid);
        named.filter(|key| fits(key, header.alg)).filter_map(|key| DecodingKey::from_jwk(key).ok())
    }
}

/// Whether the key is meant for signatures with this algorithm.
fn fits(key: &Jwk, algorithm: Algorithm) -> bool {
    let has_type = match (&key.algorithm, algorithm) {
        (AlgorithmParameters::RSA(_), Algorithm::RS256 | Algorithm::RS384 | Algorithm::RS512) => true,
        (AlgorithmParameters::EllipticCurve(key), Algorithm::ES256) => key.curve == EllipticCurve::P256,
        (AlgorithmParameters::EllipticCurve(key), Algorithm::ES384) => key.curve == EllipticCurve::P384,
        _ => false,
    };
    has_type
        && key.common.key_algorithm.is_none_or(|stated| stated == KeyAlgorithm::from(algorithm))
        && key.common.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature)
        && key.common.key_operations.as_ref().is_none_or(|all| all.contains(&KeyOperations::Verify))
}

/// Lets `jsonwebtoken` use the same cryptography as TLS, instead of a second library.
static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), Error> {
        let verified = match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.0 {
                    Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    _ => return Err(Error::new()),
                };
                // Some issuers put a zero byte before the modulus (RFC 7518, section 6.3.1.1).
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(parameters, message, signed)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let curve = match self.0 {
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    _ => return Err(Error::new()),
                };
                UnparsedPublicKey::new(curve, point).verify(message, signed)
            }
        };
        verified.map_err(|_| Error::new())
    }
}
