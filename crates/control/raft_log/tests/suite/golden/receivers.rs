//! Commands and a state with receivers of notifications.

use model::{Millis, Reach, Receiver, ReceiverFormat, ReceiverKey, SecretText, Severity, Timestamp, Version};
use store::{Command, Objects, State, TrustChange};

fn receiver(format: ReceiverFormat) -> Receiver {
    Receiver {
        key: ReceiverKey { namespace: Some("shop".parse().unwrap()), name: format.as_str().parse().unwrap() },
        format,
        address: SecretText("https://chat.test/a".to_owned()),
        includes_previews: true,
        announces_deploys: true,
        least_severity: Severity::Critical,
        ca: Some("pem".to_owned()),
        dashboard: Some("https://wharf.test".to_owned()),
        reach: Reach::Public,
        declared_at: Timestamp(3),
    }
}

pub(crate) fn commands() -> [(&'static str, Command); 2] {
    let receiver = Receiver { reach: Reach::Anywhere, ..receiver(ReceiverFormat::Slack) };
    let key = ReceiverKey { namespace: None, ..receiver.key.clone() };
    [
        ("put-receiver", Command::Trust(TrustChange::PutReceiver { receiver: Box::new(receiver) })),
        ("remove-receiver", Command::Trust(TrustChange::RemoveReceiver { key })),
    ]
}

pub(crate) fn state() -> State {
    let formats = [
        ReceiverFormat::Webhook { signing_secret: SecretText("whsec_a".to_owned()) },
        ReceiverFormat::Discord,
        ReceiverFormat::Ntfy { token: Some(SecretText("tk_a".to_owned())) },
        ReceiverFormat::Ping { every: Millis(60_000) },
    ];
    State::restore(Version(9), Objects { receivers: formats.map(receiver).into(), ..Objects::default() })
}
