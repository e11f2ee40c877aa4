//! Strategies for the receivers of notifications.

use model::{Millis, Reach, Receiver, ReceiverFormat, ReceiverKey, SecretText, Severity};
use proptest::{option, prelude::*};
use store::TrustChange;

use super::{name, text, time};

pub(crate) fn key() -> impl Strategy<Value = ReceiverKey> {
    (option::of(name()), name()).prop_map(|(namespace, name)| ReceiverKey { namespace, name })
}

fn format() -> impl Strategy<Value = ReceiverFormat> {
    prop_oneof![
        text().prop_map(|secret| ReceiverFormat::Webhook { signing_secret: SecretText(secret) }),
        Just(ReceiverFormat::Slack),
        Just(ReceiverFormat::Discord),
        Just(ReceiverFormat::Telegram),
        Just(ReceiverFormat::Teams),
        (text(), text()).prop_map(|(from, to)| ReceiverFormat::Email { from, to: vec![to] }),
        option::of(text()).prop_map(|token| ReceiverFormat::Ntfy { token: token.map(SecretText) }),
        any::<u64>().prop_map(|every| ReceiverFormat::Ping { every: Millis(every) }),
    ]
}

pub(crate) fn receiver() -> impl Strategy<Value = Receiver> {
    let severity = prop_oneof![Just(Severity::Warning), Just(Severity::Critical)];
    let reach = prop_oneof![Just(Reach::Anywhere), Just(Reach::Public)];
    (
        key(),
        format(),
        text(),
        any::<[bool; 2]>(),
        severity,
        option::of(text()),
        option::of(text()),
        reach,
        time(),
    )
        .prop_map(|(key, format, address, flags, least_severity, ca, dashboard, reach, declared_at)| {
            Receiver {
                key,
                format,
                address: SecretText(address),
                includes_previews: flags[0],
                announces_deploys: flags[1],
                least_severity,
                ca,
                dashboard,
                reach,
                declared_at,
            }
        })
}

pub(crate) fn change() -> impl Strategy<Value = TrustChange> {
    prop_oneof![
        receiver().prop_map(|receiver| TrustChange::PutReceiver { receiver: Box::new(receiver) }),
        key().prop_map(|key| TrustChange::RemoveReceiver { key }),
    ]
}
