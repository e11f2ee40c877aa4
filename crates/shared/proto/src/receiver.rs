//! Conversions of the receivers of notifications.

use model::{Millis, Receiver, ReceiverFormat, ReceiverKey, SecretText, Timestamp};

use crate::{
    table,
    v1::{
        self,
        receiver_format::{Email, Kind, Ntfy, Plain, Webhook},
    },
};

table::enums! {
    Reach { Anywhere, Public }
    Severity { Warning, Critical }
}

table::conversions! {
    ReceiverKey as v1::ReceiverKey {
        namespace: optional(parsed),
        name: parsed,
    }
    Receiver as v1::Receiver {
        key: required,
        format: required,
        address: newtype(SecretText),
        includes_previews: same,
        announces_deploys: same,
        least_severity: value(v1::Severity),
        ca: same,
        dashboard: same,
        reach: value(v1::Reach),
        declared_at as declared_at_unix_ms: newtype(Timestamp),
    }
}

table::oneofs! {
    ReceiverFormat as Kind, kind of v1::ReceiverFormat {
        Webhook { signing_secret: newtype(SecretText) } => Webhook(Webhook),
        Slack => Slack(Plain),
        Discord => Discord(Plain),
        Telegram => Telegram(Plain),
        Teams => Teams(Plain),
        Email { from: same, to: same } => Email(Email),
        Ntfy { token: optional_newtype(SecretText) } => Ntfy(Ntfy),
        Ping { every: newtype(Millis) } => PingEveryMs,
    }
}
