//! Conversions of the receivers of notifications, and debug forms without their secrets.

use std::fmt;

use model::{Millis, Receiver, ReceiverFormat, ReceiverKey, SecretText, Timestamp};

use crate::{
    error::DecodeError,
    field, table,
    v1::{
        self,
        receiver_format::{Kind, Ntfy, Plain, Webhook},
    },
};

field::same_variants! {
    Reach { Anywhere, Public }
    Severity { Warning, Critical }
}

table::conversions! {
    ReceiverKey as v1::ReceiverKey {
        namespace: with(
            |name| name.as_ref().map(ToString::to_string),
            |wire| wire.map(|name| field::parsed(&name, "namespace")).transpose()?,
        ),
        name: parsed,
    }
    Receiver as v1::Receiver {
        key: required,
        format: required,
        address: with(|address| address.0.clone(), |wire| SecretText(wire)),
        includes_previews: same,
        announces_deploys: same,
        least_severity: value(v1::Severity),
        ca: same,
        dashboard: same,
        reach: value(v1::Reach),
        declared_at as declared_at_unix_ms: newtype(Timestamp),
    }
}

impl From<&ReceiverFormat> for v1::ReceiverFormat {
    fn from(format: &ReceiverFormat) -> Self {
        let kind = match format.clone() {
            ReceiverFormat::Webhook { signing_secret } => {
                Kind::Webhook(Webhook { signing_secret: signing_secret.0 })
            }
            ReceiverFormat::Slack => Kind::Slack(Plain {}),
            ReceiverFormat::Discord => Kind::Discord(Plain {}),
            ReceiverFormat::Ntfy { token } => Kind::Ntfy(Ntfy { token: token.map(|token| token.0) }),
            ReceiverFormat::Ping { every } => Kind::PingEveryMs(every.0),
        };
        v1::ReceiverFormat { kind: Some(kind) }
    }
}

impl TryFrom<v1::ReceiverFormat> for ReceiverFormat {
    type Error = DecodeError;
    fn try_from(wire: v1::ReceiverFormat) -> Result<Self, DecodeError> {
        Ok(match field::kind(wire.kind, "kind")? {
            Kind::Webhook(Webhook { signing_secret }) => {
                ReceiverFormat::Webhook { signing_secret: SecretText(signing_secret) }
            }
            Kind::Slack(Plain {}) => ReceiverFormat::Slack,
            Kind::Discord(Plain {}) => ReceiverFormat::Discord,
            Kind::Ntfy(Ntfy { token }) => ReceiverFormat::Ntfy { token: token.map(SecretText) },
            Kind::PingEveryMs(every) => ReceiverFormat::Ping { every: Millis(every) },
        })
    }
}

impl fmt::Debug for v1::Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver")
            .field("key", &self.key)
            .field("format", &self.format)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").finish_non_exhaustive()
    }
}

impl fmt::Debug for Ntfy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ntfy").finish_non_exhaustive()
    }
}
