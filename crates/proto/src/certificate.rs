//! Conversions of the certificates of routes, and of the command that changes them or the settings of the proxies.

use model::{
    Certificate, Challenge, ContentId, Issued, Issuer, IssuerAccount, Order, OrderFailure, SecretText,
    Timestamp,
};
use store::RoutingChange;

use crate::{
    table,
    v1::{self, route_certificate as wire, routing_change::Kind},
};

table::conversions! {
    Certificate as v1::RouteCertificate {
        host: parsed,
        issuer: with(|issuer| issuer_to_wire(issuer), |url| issuer_from_wire(url)),
        issued: optional,
        order: optional,
        failure: optional,
    }

    Issued as wire::Issued {
        content: newtype(ContentId),
        issuer: with(|issuer| issuer_to_wire(issuer), |url| issuer_from_wire(url)),
        chain: same,
        key: newtype(SecretText),
        not_before as not_before_unix_ms: newtype(Timestamp),
        not_after as not_after_unix_ms: newtype(Timestamp),
        renew_at as renew_at_unix_ms: newtype(Timestamp),
    }

    Order as wire::Order {
        url: same,
        key: newtype(SecretText),
        challenge: optional,
        started_at as started_at_unix_ms: newtype(Timestamp),
    }

    OrderFailure as wire::Failure {
        reason: same,
        count: same,
        at as at_unix_ms: newtype(Timestamp),
        retry_at as retry_at_unix_ms: newtype(Timestamp),
    }

    Challenge as v1::AcmeChallenge {
        token: same,
        key_authorization: same,
    }

    IssuerAccount as v1::IssuerAccount {
        issuer: with(|issuer| issuer_to_wire(issuer), |url| issuer_from_wire(url)),
        public: same,
        secret: newtype(SecretText),
    }
}

fn issuer_to_wire(issuer: &Issuer) -> String {
    match issuer {
        Issuer::Local => String::new(),
        Issuer::Acme(url) => url.clone(),
    }
}

fn issuer_from_wire(url: String) -> Issuer {
    if url.is_empty() { Issuer::Local } else { Issuer::Acme(url) }
}

table::oneofs! {
    RoutingChange as Kind {
        Configure(settings: message) => Configure in "configure",
        PutCertificate(certificate: message) => PutCertificate in "put_certificate",
        RemoveCertificate(host: parsed) => RemoveCertificate in "remove_certificate",
        PutAccount(account: message) => PutAccount in "put_account",
    }
}
