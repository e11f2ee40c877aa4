//! The outboxes of receivers.

use model::{
    Author, DeliveryFailure, DeployCursor, Notice, NoticeEvent, Notification, Outbox, ReceiverKey,
    ServiceKey, Severity, Timestamp, Version,
};
use store::{Command, Objects, State};

fn outbox() -> Outbox {
    let service = ServiceKey { namespace: "shop".parse().unwrap(), name: "web".parse().unwrap() };
    let began = Notice {
        failing_routes: Vec::new(),
        event: NoticeEvent::Began,
        problem: "an identity".into(),
        kind: "a kind".into(),
        severity: Some(Severity::Warning),
        subject: "service shop/web".into(),
        service: Some(service.clone()),
        text: "a reason".into(),
        command: "wharf status".into(),
        author: Some(Author { name: "ann".into(), job: None, is_ci: true, commit: None }),
    };
    let others = [NoticeEvent::Ended, NoticeEvent::Deployed, NoticeEvent::Test].map(|event| Notice {
        event,
        severity: None,
        service: None,
        author: None,
        ..began.clone()
    });
    Outbox {
        receiver: ReceiverKey { namespace: Some(service.namespace.clone()), name: "chat".parse().unwrap() },
        open: vec![began],
        deploys: Some(DeployCursor { at: Timestamp(1), service: Some(service) }),
        queue: vec![Notification { id: 2, at: Timestamp(3), notices: others.to_vec(), omitted: 4 }],
        delivered_at: Some(Timestamp(5)),
        failure: Some(DeliveryFailure { since: Timestamp(6), reason: "404".into(), is_refusal: true }),
    }
}

pub(crate) fn commands() -> [(&'static str, Command); 1] {
    [("put-outbox", Command::PutOutbox(outbox()))]
}

pub(crate) fn state() -> State {
    State::restore(Version(9), Objects { outboxes: vec![outbox()], ..Objects::default() })
}
