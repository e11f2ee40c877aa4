//! Explains failed TLS handshakes, with the ways to fix them.

use std::error::Error as StdError;

use rustls::{AlertDescription, CertificateError, Error, pki_types::UnixTime};

use super::PeerError;
use crate::validity::ApproxDuration;
use model::Millis;

/// Searches a chain of errors for a rejected certificate, and explains it. Returns `None` for all other errors.
///
/// Works on both sides: the side that rejects knows the reason, the other side receives a TLS alert.
pub fn explain(error: &(dyn StdError + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<Error>() {
            return of_tls(error);
        }
        // tokio-rustls wraps its errors in I/O errors, which do not always return them as their source.
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        next = match inner {
            Some(inner) => Some(inner),
            None => error.source(),
        };
    }
    None
}

fn of_tls(error: &Error) -> Option<String> {
    match error {
        Error::InvalidCertificate(refused) => Some(of_certificate(refused)),
        Error::AlertReceived(alert) => of_alert(*alert).map(str::to_owned),
        _ => None,
    }
}

fn of_certificate(refused: &CertificateError) -> String {
    match refused {
        CertificateError::Other(other) => match other.0.downcast_ref::<PeerError>() {
            Some(error) => error.to_string(),
            None => other.to_string(),
        },
        CertificateError::ExpiredContext { time, not_after } => {
            let since = between(*not_after, *time);
            format!("the other side's certificate expired {since} ago by this host's clock; {EXPIRED}")
        }
        CertificateError::Expired => format!("the other side's certificate has expired; {EXPIRED}"),
        CertificateError::NotValidYetContext { time, not_before } => {
            let ahead = between(*time, *not_before);
            format!("the other side's certificate becomes valid in {ahead} by this host's clock; {CLOCKS}")
        }
        CertificateError::NotValidYet => {
            format!("the other side's certificate is not valid yet; {CLOCKS}")
        }
        CertificateError::UnknownIssuer => {
            "the other side's certificate is signed by a CA that this host does not trust: one of the two missed a CA \
             rotation; join again with a token"
                .to_owned()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "another server of the cluster answered than the one that was requested; has an address changed?".to_owned()
        }
        other => format!("the other side's certificate was rejected: {other}"),
    }
}

const EXPIRED: &str =
    "certificates renew themselves while their host reaches the servers; otherwise join again with a token";
const CLOCKS: &str = "correct the clocks of both hosts";

fn of_alert(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::CertificateExpired => Some(
            "the other side rejected this host's certificate: it has expired or is not valid yet; check both clocks, \
             or join again with a token: `wharf join --again`",
        ),
        AlertDescription::UnknownCA => Some(
            "the other side does not trust the CA of this host's certificate: one of the two missed a CA rotation, or \
             they belong to different clusters; join again with a token",
        ),
        AlertDescription::CertificateUnknown | AlertDescription::BadCertificate => {
            Some("the other side rejected this host's certificate; its log states the reason")
        }
        _ => None,
    }
}

fn between(earlier: UnixTime, later: UnixTime) -> ApproxDuration {
    ApproxDuration(Millis(later.as_secs().saturating_sub(earlier.as_secs()) * 1_000))
}
