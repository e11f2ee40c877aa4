//! Certificate verifiers. They require a chain to a trusted CA and an identity of this cluster in the expected role.

use std::sync::Arc;

use model::{ClusterId, HostRole};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use crate::{
    bundle::TrustBundle,
    certificate::{CaCertificate, Pin, read_identity},
    identity::Identity,
};

/// Reasons to reject a peer whose certificate chain may be valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    #[error(
        "the other side is {theirs}, but this side belongs to cluster {ours}; is the address right, or was \
         the cluster recreated?"
    )]
    OtherCluster { ours: ClusterId, theirs: Identity },
    #[error("{0} answered, which is not a server; is the address right?")]
    NotAServer(Identity),
    #[error(
        "the server's certificate chain does not contain the CA {0} that the token pins: the server belongs to another \
         cluster, or the CA was rotated after the token was created; ask for a new token"
    )]
    NotPinned(Pin),
    #[error("the other side's certificate was not issued by wharf")]
    Foreign(#[source] crate::certificate::CertificateError),
}

impl From<PeerError> for Error {
    fn from(error: PeerError) -> Error {
        Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
    }
}

/// The CAs against which a client verifies a server.
#[derive(Debug)]
pub(super) enum TrustAnchor {
    Roots(Arc<RootCertStore>),
    Pin(Pin),
}

/// Verifies the certificate of a server.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    cluster: ClusterId,
    anchor: TrustAnchor,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) fn new(cluster: ClusterId, anchor: TrustAnchor, provider: &CryptoProvider) -> ServerVerifier {
        ServerVerifier { cluster, anchor, algorithms: provider.signature_verification_algorithms }
    }

    fn roots(&self, presented: &[CertificateDer<'_>]) -> Result<Arc<RootCertStore>, Error> {
        match &self.anchor {
            TrustAnchor::Roots(roots) => Ok(Arc::clone(roots)),
            TrustAnchor::Pin(pin) => Ok(Arc::new(pinned(*pin, presented)?)),
        }
    }
}

/// Finds the CA certificate with this pin among the presented ones. Parsing verifies that it is self-signed.
fn pinned(pin: Pin, presented: &[CertificateDer<'_>]) -> Result<RootCertStore, Error> {
    // Servers send one CA certificate. The limit bounds the work that a malicious server can cause.
    const MAX_CERTIFICATES: usize = 4;
    let authorities =
        presented.iter().take(MAX_CERTIFICATES).filter_map(|der| CaCertificate::from_der(der).ok());
    let found = authorities.into_iter().find(|authority| authority.pin() == pin);
    let authority = found.ok_or(PeerError::NotPinned(pin))?;
    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone())?;
    Ok(roots)
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The identity is checked first because it gives the clearest error. Nothing relies on it before the chain is
        // valid.
        let identity = of_cluster(self.cluster, end_entity)?;
        if identity.role != HostRole::Server {
            return Err(PeerError::NotAServer(identity).into());
        }
        let roots = self.roots(intermediates)?;
        let leaf = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        ignoring_start(now, |at| {
            verify_server_cert_signed_by_trust_anchor(&leaf, &roots, intermediates, at, algorithms)
        })?;
        verify_server_name(&leaf, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies the certificate of an agent that this agent connects to. Agents have client certificates, even when they
/// listen.
#[derive(Debug)]
pub(super) struct AgentVerifier(ClientVerifier);

impl AgentVerifier {
    pub(super) fn new(trust: &TrustBundle, provider: &Arc<CryptoProvider>) -> Result<AgentVerifier, Error> {
        ClientVerifier::new(trust, provider, ClientCertificates::Required).map(AgentVerifier)
    }
}

impl ServerCertVerifier for AgentVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.verify_client_cert(end_entity, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Whether clients must present a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientCertificates {
    /// Clients without a certificate must authenticate with a token.
    Optional,
    Required,
}

/// Verifies the certificate of a client.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    cluster: ClusterId,
    client_certificates: ClientCertificates,
    chain: Arc<dyn ClientCertVerifier>,
}

impl ClientVerifier {
    pub(super) fn new(
        trust: &TrustBundle,
        provider: &Arc<CryptoProvider>,
        client_certificates: ClientCertificates,
    ) -> Result<ClientVerifier, Error> {
        let builder = WebPkiClientVerifier::builder_with_provider(trust.roots()?, Arc::clone(provider));
        let chain = builder.build().map_err(|error| Error::General(error.to_string()))?;
        Ok(ClientVerifier { cluster: trust.cluster(), client_certificates, chain })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        true
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_certificates == ClientCertificates::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        of_cluster(self.cluster, end_entity)?;
        ignoring_start(now, |at| self.chain.verify_client_cert(end_entity, intermediates, at))
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(only_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}

/// Accepts a certificate before its start. The CA never signs in advance, so an early one only shows that a clock is or
/// was wrong, and refusing it would lock its host out.
fn ignoring_start<T>(now: UnixTime, verify: impl Fn(UnixTime) -> Result<T, Error>) -> Result<T, Error> {
    match verify(now) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. })) => {
            verify(not_before)
        }
        result => result,
    }
}

fn of_cluster(ours: ClusterId, leaf: &CertificateDer<'_>) -> Result<Identity, PeerError> {
    let theirs = read_identity(leaf).map_err(PeerError::Foreign)?;
    if theirs.cluster == ours { Ok(theirs) } else { Err(PeerError::OtherCluster { ours, theirs }) }
}

fn only_tls13() -> Error {
    Error::General("received a TLS 1.2 signature although only TLS 1.3 is allowed".to_owned())
}
