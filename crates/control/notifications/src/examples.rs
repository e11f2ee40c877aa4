//! Values for the tests of this module.

use model::{
    Notice, NoticeEvent, Reach, Receiver, ReceiverFormat, ReceiverKey, SecretText, ServiceKey, Severity,
    Timestamp,
};

pub fn receiver(format: ReceiverFormat) -> Receiver {
    Receiver {
        key: ReceiverKey { namespace: None, name: "team".parse().unwrap() },
        format,
        address: SecretText("https://chat.test/s3cret".to_owned()),
        includes_previews: false,
        announces_deploys: true,
        least_severity: Severity::Warning,
        ca: None,
        dashboard: Some("https://wharf.test".to_owned()),
        reach: Reach::Anywhere,
        declared_at: Timestamp(0),
    }
}

/// Returns the beginning of a problem with this identity, of a service with the same name.
pub fn problem(id: &str) -> Notice {
    let name = super::plan::identity(id);
    Notice {
        event: NoticeEvent::Began,
        problem: id.to_owned(),
        kind: "crash-loop".to_owned(),
        severity: Some(Severity::Critical),
        subject: format!("service shop/{name}"),
        service: Some(ServiceKey { namespace: "shop".parse().unwrap(), name: name.parse().unwrap() }),
        text: "exit code 1".to_owned(),
        command: format!("wharf logs shop/{name}"),
        author: None,
        failing_routes: Vec::new(),
    }
}
