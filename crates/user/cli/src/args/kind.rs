//! Kinds of objects on the command line, also by their names in kubectl: `get pods`, `describe service web`.

use std::{collections::BTreeMap, ffi::OsStr};

use clap::{
    Arg, Args as ClapArgs, Command, ValueEnum,
    builder::{EnumValueParser, PossibleValue, TypedValueParser},
};

use crate::{
    args::{
        completion,
        target::{Target, check_service, read_label, read_service},
    },
    exit::Failure,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    All,
    #[value(aliases = ["service", "svc", "deployments", "deployment", "deploy", "statefulsets", "statefulset", "sts", "daemonsets", "daemonset", "ds"])]
    Services,
    #[value(aliases = ["job", "cronjobs", "cronjob", "cj"])]
    Jobs,
    #[value(aliases = ["run"])]
    Runs,
    #[value(aliases = ["replica", "pods", "pod", "po"])]
    Replicas,
    #[value(aliases = ["route", "ingresses", "ingress", "ing", "httproutes", "httproute"])]
    Routes,
    #[value(aliases = ["node", "no"])]
    Nodes,
    #[value(aliases = ["revision", "replicasets", "replicaset", "rs"])]
    Revisions,
    #[value(aliases = ["config", "configmap", "configmaps", "cm"])]
    Configs,
    #[value(aliases = ["secret"])]
    Secrets,
    #[value(aliases = ["namespace", "ns"])]
    Namespaces,
    #[value(aliases = ["volume", "persistentvolumeclaims", "persistentvolumeclaim", "pvc"])]
    Volumes,
    #[value(aliases = ["event", "ev"])]
    Events,
}

impl Kind {
    /// The start of the names of these objects, such as `node/` in `node/host-1`. `None` for kinds without names.
    fn prefix(self) -> Option<&'static str> {
        match self {
            Kind::Services | Kind::Jobs | Kind::Replicas => Some("service/"),
            Kind::Nodes => Some("node/"),
            Kind::Configs => Some("config/"),
            Kind::Secrets => Some("secret/"),
            Kind::Namespaces => Some("namespace/"),
            Kind::All | Kind::Runs | Kind::Routes | Kind::Revisions | Kind::Volumes | Kind::Events => None,
        }
    }
}

/// Returns the kind if the first of several words is one, as in `describe service web`. A single word is a name.
pub fn leading_kind(words: &[String]) -> Option<Kind> {
    let first = words.first().filter(|_| words.len() > 1)?;
    Kind::from_str(first, false).ok().filter(|kind| kind.prefix().is_some())
}

/// Converts `KIND NAME...` to names that contain their kind. Other words remain as they are.
pub fn with_kind(words: &[String]) -> Vec<String> {
    match leading_kind(words).and_then(Kind::prefix) {
        Some(prefix) => {
            let name = |word: &String| match word.starts_with(prefix) {
                true => word.clone(),
                false => format!("{prefix}{word}"),
            };
            words[1..].iter().map(name).collect()
        }
        None => words.to_vec(),
    }
}

/// One service, which can follow its kind: `web`, `deploy/web`, `deployment web`.
#[derive(Clone, Debug, ClapArgs)]
pub struct OneService {
    /// Name of the service
    #[arg(id = "service", value_name = "SERVICE", value_parser = check_service, add = completion::services())]
    first: String,
    #[arg(id = "after_kind", hide = true, value_parser = check_service)]
    second: Option<String>,
}

impl OneService {
    pub fn target(&self) -> Result<Target, Failure> {
        let words: Vec<String> = [&self.first].into_iter().chain(&self.second).cloned().collect();
        match with_kind(&words).as_slice() {
            [service] => read_service(service).map_err(Failure::new),
            _ => Err(Failure::new(format!("expected one service instead of {}", words.join(" ")))),
        }
    }
}

/// Like [`OneService`], for a command that also has a meaning for a whole namespace.
#[derive(Clone, Debug, ClapArgs)]
pub struct OptionalService {
    /// Name of the service
    #[arg(id = "service", value_name = "SERVICE", value_parser = check_service, add = completion::services())]
    first: Option<String>,
    #[arg(id = "after_kind", hide = true, value_parser = check_service)]
    second: Option<String>,
}

impl OptionalService {
    pub fn target(&self) -> Result<Option<Target>, Failure> {
        self.first.clone().map(|first| OneService { first, second: self.second.clone() }.target()).transpose()
    }
}

#[derive(Clone, Debug, ClapArgs)]
pub struct SeveralServices {
    /// Names of the services
    #[arg(id = "services", value_name = "SERVICE", required = true, value_parser = check_service, add = completion::services())]
    words: Vec<String>,
}

impl SeveralServices {
    pub fn targets(&self) -> Result<Vec<Target>, Failure> {
        with_kind(&self.words).iter().map(|word| read_service(word).map_err(Failure::new)).collect()
    }
}

/// Selects objects by their labels.
#[derive(Clone, Debug, Default, ClapArgs)]
pub struct Selector {
    /// Select objects by label (repeatable)
    #[arg(
        short = 'l', long = "selector", value_name = "KEY=VALUE", value_delimiter = ',', conflicts_with = "names",
        value_parser = read_label
    )]
    pub labels: Vec<(String, String)>,
}

impl Selector {
    /// Whether an object has all labels.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.labels.iter().all(|(name, value)| labels.get(name) == Some(value))
    }
}

/// The first argument of `get`: a kind, or a kind and a name as in `deploy/web`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KindName {
    pub kind: Kind,
    pub name: Option<String>,
}

impl From<Kind> for KindName {
    fn from(kind: Kind) -> KindName {
        KindName { kind, name: None }
    }
}

#[derive(Clone, Debug)]
pub struct KindNameParser;

impl TypedValueParser for KindNameParser {
    type Value = KindName;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<KindName, clap::Error> {
        let (kind, name) = match value.to_str().and_then(|text| text.split_once('/')) {
            Some((kind, name)) => (OsStr::new(kind), Some(name.to_owned())),
            None => (value, None),
        };
        let kind = EnumValueParser::<Kind>::new().parse_ref(command, arg, kind)?;
        Ok(KindName { kind, name })
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Kind::value_variants().iter().filter_map(Kind::to_possible_value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_can_precede_names() {
        let check = |words: &[&str], expected: &[&str]| {
            let words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
            assert_eq!(with_kind(&words), expected, "{words:?}");
        };
        check(&["service", "web"], &["service/web"]);
        check(&["deploy", "web", "shop/api"], &["service/web", "service/shop/api"]);
        check(&["cronjob", "dump"], &["service/dump"]);
        check(&["pod", "web.1"], &["service/web.1"]);
        check(&["node", "node/vm"], &["node/vm"]);
        check(&["cm", "site"], &["config/site"]);
        // Services can have such names.
        check(&["service"], &["service"]);
        check(&["web", "service"], &["web", "service"]);
        check(&["events", "web"], &["events", "web"]);
    }
}
