//! Parsers for the names of services, replicas and labels on the command line.
//!
//! A slot is the numbered position of a replica in its service: `web.3` is the third replica of `web`.

use std::str::FromStr;

use model::{Name, ReplicaId, ServiceKey, ValueSetKey, ValueSetKind};
use proto::v1;

/// A service or one of its slots: `web`, `service/web`, `shop/web` in the namespace `shop`, or `web.3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub namespace: Option<Name>,
    pub service: Name,
    pub slot: Option<u32>,
    /// Whether the namespace can also be the kind of a name in kubectl, as in `deploy/web`; see [`crate::lookup::settle`].
    pub may_be_kind: bool,
}

/// Prefixes that are never a namespace in another meaning.
const KINDS: [&str; 9] = [
    "service/",
    "services/",
    "svc/",
    "replica/",
    "replicas/",
    "deployment.apps/",
    "statefulset.apps/",
    "job.batch/",
    "cronjob.batch/",
];
/// Kinds that can also be the name of a namespace.
const FOREIGN_KINDS: [&str; 13] = [
    "deploy",
    "deployment",
    "deployments",
    "pod",
    "pods",
    "po",
    "sts",
    "statefulset",
    "statefulsets",
    "job",
    "jobs",
    "cronjob",
    "cronjobs",
];

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Target, String> {
        let stripped = KINDS.iter().find_map(|kind| text.strip_prefix(kind));
        let stripped = stripped.or_else(|| text.strip_prefix("job/").filter(|rest| rest.contains('/')));
        let bare = stripped.unwrap_or(text);
        let (namespace, rest) = match bare.split_once('/') {
            Some((namespace, rest)) => (Some(read_name(namespace)?), rest),
            None => (None, bare),
        };
        let (service, slot) = match rest.split_once('.') {
            Some((service, slot)) => (service, Some(read_slot(slot)?)),
            None => (rest, None),
        };
        let is_kind = |namespace: &Name| FOREIGN_KINDS.contains(&namespace.as_str());
        let may_be_kind = stripped.is_none() && namespace.as_ref().is_some_and(is_kind);
        Ok(Target { namespace, service: read_service_name(service)?, slot, may_be_kind })
    }
}

/// A service or slot, a config or secret (`config/nginx`, or `secret/shop/db` in the namespace `shop`), or a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectTarget {
    Service(Target),
    ValueSet(ValueSetTarget),
    Namespace(NamespaceTarget),
}

/// A namespace, as `namespace/shop`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceTarget {
    pub name: Name,
    /// The service that the text means if it exists: `namespace/web` can be a service in the namespace `namespace`.
    pub service: Target,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueSetTarget {
    kind: ValueSetKind,
    target: Target,
    /// The service that the text means if there is no such config or secret: `config/web` can be a service in the
    /// namespace `config`.
    pub service: Option<Target>,
}

impl FromStr for ObjectTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<ObjectTarget, String> {
        if let Some(name) = text.strip_prefix("namespace/") {
            return Ok(ObjectTarget::Namespace(NamespaceTarget {
                name: read_name(name)?,
                service: text.parse()?,
            }));
        }
        let kinds = [
            ("config/", ValueSetKind::Config),
            ("configs/", ValueSetKind::Config),
            ("secret/", ValueSetKind::Secret),
            ("secrets/", ValueSetKind::Secret),
        ];
        let named = kinds.into_iter().find_map(|(prefix, kind)| Some((kind, text.strip_prefix(prefix)?)));
        match named {
            Some((kind, name)) => {
                let (target, service) = (read_service(name)?, text.parse().ok());
                Ok(ObjectTarget::ValueSet(ValueSetTarget { kind, target, service }))
            }
            None => text.parse().map(ObjectTarget::Service),
        }
    }
}

impl ValueSetTarget {
    /// Parses a name for a command about one kind, which may also be a prefix of the name.
    pub fn read(kind: ValueSetKind, text: &str) -> Result<ValueSetTarget, String> {
        match text.parse()? {
            ObjectTarget::ValueSet(target) if target.kind == kind => Ok(target),
            ObjectTarget::ValueSet(_) | ObjectTarget::Service(_) | ObjectTarget::Namespace(_) => {
                Ok(ValueSetTarget { kind, target: read_service(text)?, service: None })
            }
        }
    }

    /// `namespace` is the default for targets without one.
    pub fn key(&self, namespace: &Name) -> ValueSetKey {
        let ServiceKey { namespace, name } = self.target.key(namespace);
        ValueSetKey { kind: self.kind, namespace, name }
    }
}

pub fn read_name(text: &str) -> Result<Name, String> {
    Name::new(text).map_err(|error| format!("{text:?} is not a name: {error}"))
}

pub fn read_namespace_pattern(text: &str) -> Result<model::NamespacePattern, String> {
    text.parse().map_err(|error| format!("{text:?} is neither a name nor a pattern: {error}"))
}

/// Also accepts names of Compose files with `_`. Other invalid names may be typing errors, so they get a suggestion.
fn read_service_name(text: &str) -> Result<Name, String> {
    read_name(text).or_else(|error| match compose::service_name(text) {
        Some(name) if text.contains('_') => Ok(name),
        Some(name) if name.as_str().eq_ignore_ascii_case(text) => Err(format!("{error}; use {name}")),
        Some(_) | None => Err(error),
    })
}

fn read_slot(text: &str) -> Result<u32, String> {
    let number = text.parse::<u32>().ok().filter(|slot| *slot > 0);
    number.ok_or_else(|| format!("{text:?} is not a slot number; expected a number from 1, as in web.1"))
}

/// Parses a replica ID, as printed by `wharf events` and `wharf describe`.
pub fn read_replica(text: &str) -> Result<ReplicaId, String> {
    text.parse().map_err(|error| format!("{text:?} is not the id of a replica: {error}"))
}

/// Parses a label selector such as `app=shop` or `app==shop`.
pub fn read_label(text: &str) -> Result<(String, String), String> {
    match text.split_once("==").or_else(|| text.split_once('=')) {
        Some((name, value)) if !name.is_empty() && !name.ends_with('!') => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("labels are selected only by their value: KEY=VALUE, such as app=shop".to_owned()),
    }
}

/// Checks the name of a service, which can also be a kind before the name. Returns the text, because only all words
/// together tell which one it is.
pub fn check_service(text: &str) -> Result<String, String> {
    read_service(text).map(|_| text.to_owned())
}

/// Parses a target for commands that do not accept slots.
pub fn read_service(text: &str) -> Result<Target, String> {
    let target: Target = text.parse()?;
    match target.slot {
        Some(_) => Err(format!("this command does not accept a single replica; use {}", target.service)),
        None => Ok(target),
    }
}

impl From<Name> for Target {
    fn from(service: Name) -> Target {
        Target { namespace: None, service, slot: None, may_be_kind: false }
    }
}

impl Target {
    /// Returns the key of the service. `namespace` is the default for targets without one.
    pub fn key(&self, namespace: &Name) -> ServiceKey {
        let namespace = self.namespace.clone().unwrap_or_else(|| namespace.clone());
        ServiceKey { namespace, name: self.service.clone() }
    }

    pub fn selector(&self) -> Option<v1::ReplicaSelector> {
        let slot = v1::replica_selector::Replica::Slot(self.slot?);
        Some(v1::ReplicaSelector { replica: Some(slot) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_targets_with_optional_kind_namespace_and_slot() {
        let name = |text: &str| Name::new(text).expect("a name");
        let target = |namespace: Option<&str>, service: &str, slot| Target {
            namespace: namespace.map(name),
            service: name(service),
            slot,
            may_be_kind: false,
        };
        assert_eq!("web".parse(), Ok(target(None, "web", None)));
        assert_eq!("service/web.3".parse(), Ok(target(None, "web", Some(3))));
        assert_eq!("shop/web".parse(), Ok(target(Some("shop"), "web", None)));
        assert_eq!("service/shop/web".parse(), Ok(target(Some("shop"), "web", None)));
        assert_eq!("deployment.apps/web".parse(), Ok(target(None, "web", None)));
        let deploy = Target { may_be_kind: true, ..target(Some("deploy"), "web", None) };
        assert_eq!("deploy/web".parse(), Ok(deploy));
        assert_eq!("service/deploy/web".parse(), Ok(target(Some("deploy"), "web", None)));
        assert_eq!("job/dump".parse(), Ok(Target { may_be_kind: true, ..target(Some("job"), "dump", None) }));
        assert_eq!("job/shop/dump".parse(), Ok(target(Some("shop"), "dump", None)));
        assert_eq!("shop/my_db.2".parse(), Ok(target(Some("shop"), "my-db", Some(2))));
        assert!("myApp".parse::<Target>().is_err_and(|error| error.ends_with("use myapp")));
        for wrong in ["web.0", "web.x", "Web", "", "a/b/c", "/web", "web/"] {
            assert!(wrong.parse::<Target>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn configs_and_secrets_have_a_prefix() {
        let parse = |text: &str| match text.parse() {
            Ok(ObjectTarget::ValueSet(target)) => {
                let key = target.key(&Name::new("default").expect("a name"));
                let or = target.service.map(|service| format!(" or service {}", service.service));
                key.to_string() + &or.unwrap_or_default()
            }
            Ok(ObjectTarget::Service(target)) => format!("service {}", target.service),
            Ok(ObjectTarget::Namespace(target)) => format!("namespace {}", target.name),
            Err(error) => error,
        };
        assert_eq!(parse("config/nginx"), "config nginx or service nginx");
        assert_eq!(parse("secrets/shop/db"), "secret shop/db");
        assert_eq!(parse("config"), "service config");
        assert_eq!(parse("namespace/shop"), "namespace shop");
        assert!(parse("secret/db.1").contains("does not accept a single replica"));
        let read = |text: &str| {
            let target = ValueSetTarget::read(ValueSetKind::Secret, text).expect("a target");
            target.key(&Name::new("default").expect("a name")).to_string()
        };
        assert_eq!(
            ["db", "secret/db", "config/db"].map(read),
            ["secret db", "secret db", "secret config/db"]
        );
    }

    #[test]
    fn labels_are_a_key_and_a_value() {
        assert_eq!(read_label("app=a=b"), Ok(("app".to_owned(), "a=b".to_owned())));
        assert_eq!(read_label("app==x"), Ok(("app".to_owned(), "x".to_owned())));
        for wrong in ["app", "=x", "", "app!=x"] {
            assert!(read_label(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn refuses_slots_where_a_service_is_expected() {
        assert_eq!(
            read_service("web.3"),
            Err("this command does not accept a single replica; use web".to_owned())
        );
        assert!(read_service("web").is_ok());
    }
}
