//! The grammar of the command line. This file lists the commands and the global options; each submodule has the
//! arguments of a group of commands.
//!
//! Doc comments in these modules are the help texts that users see. Start at [`Verb`].

mod access;
mod audit;
pub mod backups;
mod block;
mod change;
mod choices;
mod cluster;
mod cluster_selection;
pub(crate) mod completion;
pub mod compose;
mod container;
mod daemon;
mod edit;
pub(crate) mod foreign;
pub(crate) mod groups;
pub mod hosts;
mod image;
mod inspect;
mod job;
mod kind;
mod node;
mod notify;
mod oidc;
mod operands;
mod proxy;
mod rebalance;
mod recovery;
mod registry;
mod spare_connection;
pub(crate) mod target;
mod ui;
mod value;
mod value_set;
mod volume;

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    path::PathBuf,
    sync::Arc,
};

use clap::{
    ArgMatches, Args as ClapArgs, Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    builder::Resettable, parser::ValueSource,
};
use model::Name;
use tokio::sync::Mutex;

use self::target::read_name;
pub use self::{
    access::{AccessToken, AddContext, Context, NewAccess},
    audit::Audit,
    block::Block,
    change::{
        Apply, Atomicity, Delete, Diff, Downgrade, Ending, Images, ManifestFiles, ReleaseOutput, Restart, Rm,
        Rollout, Scale, Subfolders, Variables, Waiting,
    },
    cluster::{Authority, Cluster, ClusterSettings, Init, Join, NewToken, ServerAddress, Token},
    cluster_selection::{CLUSTER_VARIABLE, SelectedCluster, TOKEN_VARIABLE, read_locator},
    compose::{Compose, ComposeOptions, ComposeVerb, Convert, Down, ProjectFiles, Pull, Up},
    container::{Cp, Exec, ForwardedPort, Logs, PortForward, Run, Variable},
    daemon::{Agent, Dev, Registries, Server},
    edit::{Condition, Edit, Set, Wait},
    image::Image,
    inspect::{
        CallerArg, Describe, DescribeTarget, Doctor, Events, Explain, Get, Ps, SelectedObjects, Stale,
        Support, Top, TopKind,
    },
    job::Job,
    kind::{Kind, KindName, OneService, OptionalService, Selector, SeveralServices, leading_kind, with_kind},
    node::{Cordon, Drain, Node, Uncordon},
    notify::{Format as NotifyFormat, NewReceiver, Notify},
    oidc::{Login, NewRule, Oidc, Provider},
    proxy::{
        AddZone, Blocked, ConfigureProxy, KeepZone, Maintenance, Proxy, ProxyDns, ProxyList, ProxySetting,
        ZoneAddresses,
    },
    rebalance::Rebalance,
    recovery::{Backup, BackupKey, DataKeys, LockKeys, Recover, Restore},
    registry::{Registry, RegistryLogin},
    ui::{Publish, Ui, UiVerb},
    value::{Since, Tail},
    value_set::{SetValues, ValueSet},
    volume::Volume,
};
use crate::exit::Code;
pub use crate::output::options::{ListOptions, Output, OutputFormat};

const NAMESPACE: &str = "WHARF_NAMESPACE";
const DEFAULT_NAMESPACE: &str = "default";

/// Run containers on a group of hosts.
#[derive(Debug, Parser)]
#[command(
    name = "wharf",
    bin_name = "wharf",
    version,
    subcommand_required = true,
    arg_required_else_help = true
)]
#[command(after_help = Code::TABLE)]
pub struct Args {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Clone, Debug, ClapArgs)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Default namespace, for services and manifests that do not name one
    // Verbs that take a scope replace the option with one that accepts patterns, and clap requires one type for both.
    #[arg(
        id = "namespace", short = 'n', long = "namespace", global = true, display_order = 900, env = NAMESPACE,
        hide_env_values = true, default_value = DEFAULT_NAMESPACE, value_name = "NAME",
        value_parser = |text: &str| read_name(text).map(model::NamespacePattern::Exact),
        add = completion::namespaces()
    )]
    given_namespace: Option<model::NamespacePattern>,
    #[arg(skip = Name::new(DEFAULT_NAMESPACE).expect("the default is a name"))]
    pub namespace: Name,
    /// Socket of a server on this host
    #[arg(
        long,
        global = true,
        display_order = 901,
        env = "WHARF_SOCKET",
        hide_env_values = true,
        default_value = "/run/wharf/wharf.sock",
        value_name = "PATH"
    )]
    pub socket: PathBuf,
    /// Context of the cluster, as listed by `wharf context ls`
    #[arg(
        long,
        global = true,
        display_order = 902,
        env = "WHARF_CONTEXT",
        hide_env_values = true,
        value_name = "NAME",
        add = completion::contexts()
    )]
    pub context: Option<String>,
    /// Print only results and errors, and only the names of listed objects
    #[arg(short, long, global = true, display_order = 903)]
    pub quiet: bool,
    #[arg(skip)]
    pub sources: OptionSources,
    #[arg(skip)]
    pub operands: operands::Operands,
    #[arg(skip)]
    pub(crate) spare_connection: spare_connection::Spare,
    /// The results of this command's requests for `x-wharf.variables`, by the names of the secrets.
    #[arg(skip)]
    pub(crate) stored_variables: Arc<Mutex<BTreeMap<String, Result<::compose::StoredVariables, String>>>>,
}

impl Global {
    /// Sets the fields that clap skips.
    fn complete(&mut self, matches: &ArgMatches) {
        self.sources = OptionSources::of(matches);
        if let Some(model::NamespacePattern::Exact(name)) = self.given_namespace.take() {
            self.namespace = name;
        }
    }

    /// Returns these options with another default namespace.
    pub fn in_namespace(&self, namespace: Name) -> Global {
        Global { namespace, ..self.clone() }
    }

    /// Returns the namespace if the command line or the environment names one.
    pub fn chosen_namespace(&self) -> Option<&Name> {
        self.sources.namespace.map(|_| &self.namespace)
    }

    /// Returns the namespace if `-n` names one. Only that replaces the name of a Compose project: a variable of the
    /// shell would put all projects into one namespace, in which they share their volumes.
    pub fn named_namespace(&self) -> Option<&Name> {
        matches!(self.sources.namespace, Some(OptionSource::CommandLine)).then_some(&self.namespace)
    }
}

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Consent {
    /// Ask no question on a terminal
    #[arg(short, long, env = "WHARF_YES", hide_env_values = true, overrides_with = "yes")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new())]
    pub yes: bool,
}

/// The sources of global options, which decide their precedence. `None` if an option has its default value.
#[derive(Clone, Copy, Debug, Default)]
pub struct OptionSources {
    pub namespace: Option<OptionSource>,
    pub socket: Option<OptionSource>,
    pub context: Option<OptionSource>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionSource {
    CommandLine,
    Environment,
}

impl OptionSources {
    fn of(matches: &ArgMatches) -> OptionSources {
        let by = |name| match matches.value_source(name)? {
            ValueSource::CommandLine => Some(OptionSource::CommandLine),
            ValueSource::EnvVariable => Some(OptionSource::Environment),
            _ => None,
        };
        OptionSources { namespace: by("namespace"), socket: by("socket"), context: by("context") }
    }
}

impl Args {
    /// Parses the command line of this process.
    pub fn read() -> Result<Args, clap::Error> {
        Args::read_from(std::env::args_os())
    }

    /// Parses a complete command line.
    #[cfg(test)]
    pub fn try_parse_from_line(line: &[String]) -> Result<Args, clap::Error> {
        Args::read_from(line)
    }

    /// Returns the global options of an incomplete command line.
    pub fn global_options(line: Vec<String>) -> Option<Global> {
        let matches = Args::command().ignore_errors(true).try_get_matches_from(line).ok()?;
        let mut global = Global::from_arg_matches(&matches).ok()?;
        global.complete(&matches);
        Some(global)
    }

    /// Whether an invalid command line is one of `exec` or `run`, which have their own exit codes.
    pub fn is_exec(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> bool {
        let lenient = Args::command().ignore_errors(true).try_get_matches_from(line);
        lenient.is_ok_and(|matches| {
            matches.subcommand_name().is_some_and(|verb| ["exec", "run"].contains(&verb))
        })
    }

    fn read_from(line: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Args, clap::Error> {
        let mut command = without_empty_variables(groups::with_grouped_help(Args::command()));
        let matches = command.try_get_matches_from_mut(line)?;
        let mut args = Args::from_arg_matches(&matches)?;
        args.global.complete(&matches);
        args.global.operands = operands::Operands::of(&command, &matches);
        let is_compose = matches!(args.verb, Verb::Compose(_));
        if let Verb::Logs(logs)
        | Verb::Compose(Compose {
            verb: Some(ComposeVerb::Logs(compose::Logs { own: logs, .. })), ..
        }) = &mut args.verb
        {
            logs.take_number(&mut args.global, is_compose);
        }
        Ok(args)
    }
}

/// Ignores environment variables that are empty: CI systems set those without a value to the empty text.
fn without_empty_variables(command: Command) -> Command {
    let is_empty = |variable: &OsStr| std::env::var_os(variable).is_some_and(|value| value.is_empty());
    let command = command.mut_args(|arg| match arg.get_env().is_some_and(is_empty) {
        true => arg.env(Resettable::Reset),
        false => arg,
    });
    command.mut_subcommands(without_empty_variables)
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Run a cluster on this machine for development, until Ctrl-C
    Dev(Dev),
    /// Create or update services and other objects from manifests or Compose files
    Apply(Apply),
    /// Show the changes that applying manifests would make
    #[command(after_help = "Example:
  wharf diff -f compose.yaml")]
    Diff(Diff),
    /// Write a building block into the project in this folder, such as a replicated PostgreSQL
    Add {
        /// The block, whose files go to blocks/BLOCK
        block: Block,
    },
    /// Print a Compose project as manifests, or check manifests without a cluster
    Convert(Convert),
    /// Deploy the Compose project in this folder, and follow its logs
    Up {
        #[command(flatten)]
        args: Up,
        /// Show what would change
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete the services of the Compose project in this folder, but not their volumes
    Down(Down),
    /// Run a command of `docker compose` on the cluster
    Compose(Compose),
    /// List services, jobs, runs, replicas, routes, nodes, revisions, configs or secrets
    Get(Get),
    /// List the problems of the cluster and of all namespaces, or of the one in -n
    ///
    /// Exits with 0 if there are none, with 12 if all are warnings, and with 13 if one is critical.
    #[command(after_help = "Examples:
  wharf status           list all problems
  wharf status -n shop   list those of one project")]
    Status(OutputFormat),
    /// Open the dashboard in a browser, or publish it under a route
    #[command(alias = "dashboard")]
    Ui(Ui),
    /// List replicas
    Ps(Ps),
    /// Show the usage of CPU and memory, and the requests, now or over time
    Top(Top),
    /// Show details of a service, job, replica, node, config or secret
    Describe(Describe),
    /// Print services, replicas, nodes, configs or secrets as JSON
    #[command(hide = true, after_help = "The same as `wharf describe -o json`.")]
    Inspect(Describe),
    /// Describe the fields of manifests
    Explain(Explain),
    /// Change the image or the environment variables of a service
    #[command(subcommand)]
    Set(Set),
    /// Edit the manifest of a service or config, and apply it
    Edit(Edit),
    /// Delete services, jobs, configs and secrets
    #[command(after_help = "Examples:
  wharf delete web              delete a service; its volumes stay
  wharf delete secret/api-key   delete a secret
  wharf delete -f web.yaml      delete the objects of a manifest")]
    Delete(Delete),
    /// Delete services
    #[command(hide = true)]
    Rm(Rm),
    /// Set the number of replicas of a service
    #[command(after_help = "Example:
  wharf scale web 3")]
    Scale(Scale),
    /// Print the logs of services and jobs
    Logs(Logs),
    /// Run a command in a running container
    Exec(Exec),
    /// Run a command in a new container, which is removed afterwards
    Run(Run),
    /// Manage jobs: start or cancel runs, suspend or resume schedules
    #[command(subcommand, alias = "cronjob")]
    Job(Job),
    /// Copy files between a replica and this host
    ///
    /// A file replaces the previous one only when it is complete, so the destination needs room for both.
    Cp(Cp),
    /// Forward local ports to a replica
    PortForward(PortForward),
    /// Replace all replicas of services, without changing the services
    Restart(Restart),
    /// Move replicas to spread them evenly over the nodes
    Rebalance(Rebalance),
    /// Show, promote, abort, undo, resume or restart rollouts
    #[command(subcommand)]
    Rollout(Rollout),
    /// Wait until rollouts have ended
    Wait(Wait),
    /// Turn the maintenance page of a service on or off
    #[command(subcommand)]
    Maintenance(Maintenance),
    /// Show and configure the proxies that serve routes
    #[command(subcommand)]
    Proxy(Proxy),
    /// List events
    #[command(after_help = "Examples:
  wharf events web                       list the recent events of a service
  wharf events --timeline --since 12h    list the deploys, problems and repairs of the night")]
    Events(Events),
    /// List who has changed what, and which requests were refused
    Audit(Audit),
    /// Manage configs: named values that services use as variables or files
    #[command(subcommand, after_help = "For Compose files, see `wharf compose config` and `wharf convert`.")]
    Config(ValueSet),
    /// Manage secrets: like configs, but their values are hidden
    #[command(subcommand)]
    Secret(ValueSet),
    /// Manage volumes: list, move, back up, restore and import the data of services
    #[command(subcommand)]
    Volume(Volume),
    /// Manage off-site backups, and recover from the loss of data, a host or the cluster
    Backup(backups::Backups),
    /// Manage images
    #[command(subcommand)]
    Image(Image),
    /// Manage registry credentials of the nodes
    #[command(subcommand)]
    Registry(Registry),
    /// Manage nodes: cordon, drain, label, reserve or remove them
    #[command(subcommand)]
    Node(Node),
    /// Drain nodes, and wait until they are empty
    #[command(hide = true, after_help = "The same as `wharf node drain`.")]
    Drain(Drain),
    /// Cordon nodes: schedule no new replicas on them
    #[command(hide = true)]
    Cordon(Cordon),
    /// Uncordon nodes: schedule replicas on them again
    #[command(hide = true)]
    Uncordon(Uncordon),
    /// Manage access tokens for people and CI jobs
    #[command(subcommand)]
    Token(AccessToken),
    /// Manage the receivers of messages about problems and deploys
    #[command(subcommand, long_about = notify::NOTIFY)]
    Notify(Notify),
    /// Manage the rules by which people and CI jobs log in without a stored secret
    #[command(subcommand)]
    Oidc(Oidc),
    /// Sign in with your company's account, or with the ID token of this CI job
    #[command(long_about = oidc::LOGIN)]
    Login(Login),
    /// End your login
    Logout,
    /// Print the name and the role with which commands reach the cluster
    Whoami(OutputFormat),
    /// Manage contexts, the clusters that this user works with
    #[command(subcommand, long_about = access::CONTEXT)]
    Context(Context),
    /// Add, reboot and remove hosts over SSH, and predict the cost of their loss
    #[command(subcommand)]
    Host(hosts::Host),
    /// Create and manage a cluster of several servers
    #[command(subcommand)]
    Cluster(Cluster),
    /// Join a cluster as a server or an agent
    Join(Join),
    /// Check the requirements of wharf on this host
    Doctor(Doctor),
    /// Write diagnostic information for a bug report to a file
    Support(Support),
    /// Print the JSON schema of manifests
    Schema,
    /// Print a shell completion script
    #[command(after_help = "For bash: source <(wharf completion bash)")]
    Completion {
        /// Shell
        #[arg(value_name = "SHELL")]
        shell: clap_complete::Shell,
    },
    /// Write the manual pages
    #[command(hide = true)]
    Man {
        /// Existing folder
        folder: PathBuf,
    },
    /// Print the versions of the client and the server
    Version(OutputFormat),
    /// Run a server of the control plane
    Server(Server),
    /// Run the node agent
    Agent(Agent),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_grammar_is_valid() {
        Args::command().debug_assert();
    }

    #[test]
    fn exec_accepts_a_command_with_or_without_dashes() {
        for line in [
            ["wharf", "exec", "-it", "web.1", "--", "ls", "-l"].as_slice(),
            &["wharf", "exec", "-it", "web.1", "ls", "-l"],
            &["wharf", "exec", "--interactive", "--tty", "web.1", "ls", "-l"],
        ] {
            let args = Args::try_parse_from(line).expect("these are allowed");
            let Verb::Exec(exec) = args.verb else { panic!("{line:?} is exec") };
            assert!(exec.interactive && exec.tty, "{line:?}");
            assert_eq!(exec.command, ["ls", "-l"], "{line:?}");
        }
    }

    #[test]
    fn recognises_invalid_command_lines_of_exec() {
        for (line, expected) in [
            (["wharf", "exec", "--bogus", "web", "ls"].as_slice(), true),
            (&["wharf", "-n", "shop", "exec"], true),
            (&["wharf", "exec", "-w", "relative", "web", "ls"], true),
            (&["wharf", "get", "exec"], false),
            (&["wharf", "--bogus"], false),
        ] {
            assert!(Args::try_parse_from(line).is_err(), "{line:?}");
            assert_eq!(Args::is_exec(line), expected, "{line:?}");
        }
    }

    #[test]
    fn dev_accepts_one_to_nine_nodes() {
        let nodes = |line: &[&str]| match Args::try_parse_from(line).map(|args| args.verb) {
            Ok(Verb::Dev(dev)) => Ok(dev.nodes),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.to_string()),
        };
        assert_eq!(nodes(&["wharf", "dev"]), Ok(1));
        assert_eq!(nodes(&["wharf", "dev", "--nodes", "9"]), Ok(9));
        for wrong in ["0", "10", "three"] {
            let error = nodes(&["wharf", "dev", "--nodes", wrong]).expect_err("it is no such number");
            assert!(error.contains("--nodes <N>") && error.contains(wrong), "{error}");
        }
    }

    #[test]
    fn records_the_source_of_global_options_before_and_after_the_command() {
        let sources =
            |line: &[&str]| Args::read_from(line).map(|args| args.global.sources).expect("it is allowed");
        let by = sources(&["wharf", "get", "services", "--socket", "/x", "--context=prod"]);
        assert_eq!(
            (by.socket, by.context),
            (Some(OptionSource::CommandLine), Some(OptionSource::CommandLine))
        );
        let by = sources(&["wharf", "--context", "prod", "node", "cordon", "a"]);
        assert_eq!(by.context, Some(OptionSource::CommandLine));
        assert_ne!(by.socket, Some(OptionSource::CommandLine));
    }

    #[test]
    fn a_number_after_n_is_the_number_of_log_lines() {
        let logs = |line: &str| {
            let args = Args::read_from(line.split_whitespace()).expect("it is allowed");
            let Verb::Logs(logs) = args.verb else { panic!("{line} is logs") };
            (logs.tail.and_then(Tail::limit), args.global.namespace.to_string())
        };
        assert_eq!(logs("wharf logs -n 5 web"), (Some(5), "default".to_owned()));
        assert_eq!(logs("wharf logs -n shop --tail 5 web"), (Some(5), "shop".to_owned()));
        assert_eq!(logs("wharf logs -n 2024 --tail 5 web"), (Some(5), "2024".to_owned()));
    }

    #[test]
    fn a_token_is_limited_only_by_namespace_flags() {
        let check = |more: &[&str], expected: &[&str]| {
            let line = [&["wharf", "token", "create", "ci", "--role", "viewer"], more].concat();
            let Args { global, verb } = Args::read_from(line).expect("it is allowed");
            let Verb::Token(AccessToken::Create(new)) = verb else { panic!("it is that") };
            let names: Vec<String> = new.namespaces(global.sources).iter().map(ToString::to_string).collect();
            assert_eq!(names, expected, "{more:?}");
        };
        check(&[], &[]);
        check(&["-n", "shop"], &["shop"]);
        check(&["-n", "shop", "-n", "shop-pr-*"], &["shop", "shop-pr-*"]);
        check(&["--namespace", "shop", "--namespace=web"], &["shop", "web"]);
    }
}
