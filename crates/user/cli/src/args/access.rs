//! Arguments of `wharf token` and `wharf context`.

use std::{path::PathBuf, time::Duration};

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use model::{AccessRole, Name, RoleBinding, Scope};

use super::{ListOptions, OptionSource, OptionSources, OutputFormat, value::read_duration};
use crate::args::{
    completion,
    target::{read_name, read_namespace_pattern},
};

#[derive(Clone, Debug, Subcommand)]
pub enum AccessToken {
    /// Create an access token and print it; it cannot be shown again
    Create(NewAccess),
    /// List access tokens and the logins of people, without their secrets
    Ls {
        #[command(flatten)]
        list: ListOptions,
    },
    /// Revoke an access token, or all logins of a person; their requests are refused immediately
    Revoke {
        /// Name or ID of the token, as listed by `wharf token ls`, or the address or subject of a person
        #[arg(value_name = "NAME")]
        token: String,
        /// Also revoke the access tokens that the person has created
        #[arg(long, conflicts_with = "keep_tokens")]
        tokens: bool,
        /// Keep the access tokens that the person has created
        #[arg(long)]
        keep_tokens: bool,
    },
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    long_about = "Create an access token for a person or a CI job, and print it.

The token contains the server addresses, the CA of the cluster and a secret. It is printed only once, \
                  because the cluster stores only a hash of the secret. People add it with `wharf context \
                  add NAME`; CI jobs set it as WHARF_TOKEN. Jobs of GitHub and GitLab can log in instead: see \
                  `wharf oidc add`.

Roles: viewers can read everything except secrets. The role ci can also change services and run commands in \
                  containers, but needs grants of the namespace for any access to hosts. Deployers need \
                  none, and so can become root on the nodes. Admins can also change the cluster and manage access tokens. With --namespace, \
                  the role applies only to that namespace.

To let hosts join the cluster, create a join token instead: `wharf cluster token create`.",
    after_help = "Examples:
  wharf token create alice --role admin
  wharf token create shop-ci --role ci --namespace shop --expires 90d
  wharf token create bob --role deployer --namespace staging --also viewer:production
  wharf token create review --role viewer --address wharf.example.com:7400"
)]
pub struct NewAccess {
    /// Name of the token, such as the person or CI job that uses it; shown in the audit log
    #[arg(value_parser = read_name)]
    pub name: Name,
    /// Permissions of the token
    #[arg(long)]
    pub role: Access,
    /// Limit the token to this namespace, or to those that match a pattern such as 'shop-pr-*' (repeatable, at most 256
    /// times). WHARF_NAMESPACE has no effect here
    // Replaces the global option, whose default value is also set here: see `NewAccess::namespaces`.
    #[arg(short, long, value_name = "NAME", value_parser = read_namespace_pattern)]
    namespace: Vec<model::NamespacePattern>,
    /// A further role for a namespace or a pattern, such as viewer:production (repeatable)
    #[arg(long, value_name = "ROLE:NAMESPACE", value_parser = read_binding)]
    pub also: Vec<RoleBinding>,
    /// Lifetime of the token; unlimited by default
    #[arg(long, value_name = "DURATION", value_parser = read_duration)]
    pub expires: Option<Duration>,
    /// Address at which the user of the token reaches a server (repeatable, at most 16 times). By default, the
    /// addresses that servers use among themselves
    #[arg(long = "address", value_name = "HOST:PORT")]
    pub addresses: Vec<String>,
    /// Public SSH key of the token's user. While the token is valid, it gives access to wharf on all servers, but no shell
    #[arg(long, value_name = "FILE", conflicts_with = "addresses")]
    pub ssh_key: Option<PathBuf>,
}

impl NewAccess {
    /// The namespaces that were named for this token; empty for all namespaces.
    pub fn namespaces(&self, sources: OptionSources) -> &[model::NamespacePattern] {
        match sources.namespace {
            Some(OptionSource::CommandLine) => &self.namespace,
            Some(OptionSource::Environment) | None => &[],
        }
    }
}

fn read_binding(text: &str) -> Result<RoleBinding, String> {
    let (role, namespace) =
        text.split_once(':').ok_or("expected ROLE:NAMESPACE, such as viewer:production")?;
    let role = role.parse::<AccessRole>().map_err(|error| error.to_string())?;
    let pattern = read_namespace_pattern(namespace).map_err(|error| error.to_string())?;
    Ok(RoleBinding { role, scope: Scope::Namespaces([pattern].into()) })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Access {
    Viewer,
    Ci,
    Deployer,
    Admin,
}

impl From<Access> for AccessRole {
    fn from(role: Access) -> AccessRole {
        match role {
            Access::Viewer => AccessRole::Viewer,
            Access::Ci => AccessRole::Ci,
            Access::Deployer => AccessRole::Deployer,
            Access::Admin => AccessRole::Admin,
        }
    }
}

/// The start of `wharf context --help`. The order of the settings is that of `cluster_selection::RULES`.
pub const CONTEXT: &str = "Manage contexts, the clusters that this user works with.

A context contains the server addresses, the CA and an access token of a cluster. Contexts are stored in the \
                               file $WHARF_CONFIG, $XDG_CONFIG_HOME/wharf/config.yaml or \
                               ~/.config/wharf/config.yaml. It must be readable only by its owner.

The first of these settings that is present selects the cluster of a command:
  --socket PATH     the server on this host with this socket
  --context NAME    a context
  WHARF_SOCKET      like --socket
  WHARF_CONTEXT     like --context
  WHARF_TOKEN       an access token; no context is needed
  WHARF_CLUSTER     a cluster to which a CI job logs in; see `wharf login --help`
  current context   set with `wharf context use`
  default socket    the server on this host";

#[derive(Clone, Debug, Subcommand)]
pub enum Context {
    /// Add a context; the first one becomes the current context
    Add(AddContext),
    /// Set the current context
    Use {
        /// Name of the context
        #[arg(add = completion::contexts())]
        name: String,
    },
    /// List contexts
    Ls {
        #[command(flatten)]
        list: ListOptions,
    },
    /// Show the cluster, addresses and CA of a context, without its access token
    Show {
        /// Name of the context; the current one by default
        #[arg(add = completion::contexts())]
        name: Option<String>,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Give a context another name
    Rename {
        /// Present name of the context
        #[arg(add = completion::contexts())]
        name: String,
        /// New name
        #[arg(value_parser = read_name)]
        new_name: Name,
    },
    /// Remove a context; its access token remains valid until it is revoked
    Rm {
        /// Name of the context
        #[arg(add = completion::contexts())]
        name: String,
    },
}

#[derive(Clone, Debug, ClapArgs)]
#[command(after_help = "Examples:
  wharf context add prod                                       paste the output of `wharf token create`
  ssh host-1 wharf token create alice --role admin | wharf context add prod
  wharf context add prod --token-file /run/secrets/wharf       read the token from the file at each command")]
pub struct AddContext {
    /// Name of the new context
    #[arg(value_parser = read_name)]
    pub name: Name,
    /// File with the access token, read again by each command. With -, the token is read once from standard input and
    /// stored
    #[arg(long, value_name = "FILE", default_value = "-")]
    pub token_file: PathBuf,
    /// Server address or ssh://USER@HOST, instead of those in the token (repeatable; tried in this order)
    #[arg(long = "address", value_name = "HOST:PORT")]
    pub addresses: Vec<String>,
    /// CA of the cluster, instead of the one in the token: a PEM certificate, or the SHA-256 of its public key (64 hex
    /// digits)
    #[arg(long, value_name = "FILE|PIN")]
    pub ca: Option<String>,
    /// Replace an existing context with this name
    #[arg(long)]
    pub replace: bool,
}
