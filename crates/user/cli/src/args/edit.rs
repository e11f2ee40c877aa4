//! Arguments of the commands that change a running service without a manifest: `set` and `edit`; and of `wait`.

use std::time::Duration;

use clap::{Args as ClapArgs, Subcommand};

use super::{
    SeveralServices, Waiting,
    kind::{leading_kind, with_kind},
    value::read_duration,
};
use crate::{
    args::{
        completion,
        target::{Target, read_service},
    },
    exit::Failure,
};

#[derive(Clone, Debug, Subcommand)]
pub enum Set {
    /// Change the image of a service
    #[command(
        override_usage = "wharf set image [OPTIONS] <SERVICE> [CONTAINER=]<IMAGE>...",
        after_help = "Examples:
  wharf set image web shop/web:1.2
  wharf set image web main=shop/web:1.2 proxy=envoy:1.31

An image without a container is for the main container and for all others that have the same image.
The change starts from the revision that runs, also after a rollback.
The next `wharf apply` replaces the change, unless the manifest contains it too."
    )]
    Image {
        #[command(flatten)]
        changes: Changes,
        #[command(flatten)]
        downgrade: crate::args::Downgrade,
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Set or remove environment variables of a service
    #[command(
        override_usage = "wharf set env [OPTIONS] <SERVICE> <NAME=VALUE|NAME->...",
        after_help = "Examples:
  wharf set env web MODE=fast LOG-      set a variable and remove another one
  wharf set env web --list              print the variables

The change starts from the revision that runs, also after a rollback.
The next `wharf apply` replaces the change, unless the manifest contains it too. Use secrets for passwords."
    )]
    Env {
        #[command(flatten)]
        changes: Changes,
        /// Container (default: main)
        #[arg(short, long, value_name = "NAME")]
        container: Option<String>,
        /// Print the variables instead of changing them
        #[arg(long)]
        list: bool,
        #[command(flatten)]
        waiting: Waiting,
    },
}

/// A service and the changes to it: `web A=b`, `deploy/web A=b` or `deployment web A=b`.
#[derive(Clone, Debug, ClapArgs)]
pub struct Changes {
    /// Name of the service, and the changes
    #[arg(value_name = "SERVICE", required = true, add = completion::services())]
    words: Vec<String>,
}

impl Changes {
    /// Returns the service and the changes. The service can also be in the only change: `web=IMAGE`.
    pub fn read(&self) -> Result<(Target, Vec<String>), Failure> {
        let service = |text: &str| read_service(text).map_err(Failure::new);
        if let [word] = self.words.as_slice()
            && let Some((name, image)) = word.split_once('=')
        {
            return Ok((service(name)?, vec![image.to_owned()]));
        }
        // After a kind comes the service. `config A=b` is a service with the name of a kind.
        let has_kind = leading_kind(&self.words).is_some() && !self.words[1].contains('=');
        let (name, changes) = self.words.split_at(1 + usize::from(has_kind));
        Ok((service(&with_kind(name)[0])?, changes.to_vec()))
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "Opens the manifest in the program that $VISUAL or $EDITOR names (default: vi), and applies it \
when the program ends. Nothing is changed if the text is the same or empty, or if someone else has changed the object in \
the meantime."
)]
pub struct Edit {
    /// Service, such as web or shop/web, or config/NAME
    #[arg(value_name = "TARGET", required = true, num_args = 1..=2, add = completion::objects())]
    words: Vec<String>,
    #[command(flatten)]
    pub downgrade: crate::args::Downgrade,
    #[command(flatten)]
    pub waiting: Waiting,
}

impl Edit {
    /// The name of the object, with its kind.
    pub fn object(&self) -> Result<String, Failure> {
        match with_kind(&self.words).as_slice() {
            [one] => Ok(one.clone()),
            _ => Err(Failure::new("only one object can be edited at a time")),
        }
    }
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "The exit code is that of a rollout that is in progress or paused, as for `wharf apply`. A rollback that has \
already ended is not a failure; `wharf rollout status` reports it."
)]
pub struct Wait {
    #[command(flatten)]
    pub services: SeveralServices,
    /// Condition to wait for: `available` (default), when the rollout has ended, or `delete`
    #[arg(long = "for", value_name = "CONDITION", default_value = "available", hide_default_value = true, value_parser = Condition::read)]
    pub condition: Condition,
    /// Stop waiting after this time (exit code 5)
    #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = read_duration)]
    pub timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Available,
    Deleted,
}

impl Condition {
    /// Parses a condition, also as kubectl names it: `condition=Ready`.
    fn read(text: &str) -> Result<Condition, String> {
        let name = text.strip_prefix("condition=").unwrap_or(text).to_ascii_lowercase();
        match name.trim_end_matches("=true") {
            "available" | "ready" | "complete" | "healthy" => Ok(Condition::Available),
            "delete" | "deleted" => Ok(Condition::Deleted),
            _ => Err("expected `available` or `delete`".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_follow_the_service_and_its_kind() {
        let check = |words: &str, service: &str, changes: &[&str]| {
            let words = words.split_whitespace().map(str::to_owned).collect();
            let (target, read) =
                Changes { words }.read().map_err(|failure| failure.render()).expect("changes");
            assert_eq!(
                (target.service.as_str(), read),
                (service, changes.iter().map(|&c| c.to_owned()).collect::<Vec<_>>())
            );
        };
        check("web app:2", "web", &["app:2"]);
        check("web=app:2", "web", &["app:2"]);
        check("deployment web main=app:2 proxy=envoy", "web", &["main=app:2", "proxy=envoy"]);
        check("web A=b C-", "web", &["A=b", "C-"]);
        check("web", "web", &[]);
        // A service can have the name of a kind.
        check("config A=b", "config", &["A=b"]);
    }

    #[test]
    fn conditions_have_the_names_of_kubectl() {
        for text in ["available", "condition=Available", "condition=ready=true"] {
            assert_eq!(Condition::read(text), Ok(Condition::Available), "{text}");
        }
        assert_eq!(Condition::read("delete"), Ok(Condition::Deleted));
        assert!(Condition::read("jsonpath={.a}").is_err());
    }
}
