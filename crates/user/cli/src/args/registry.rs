//! Arguments of `wharf registry`.

use clap::{Args as ClapArgs, Subcommand};

use super::ListOptions;

#[derive(Clone, Debug, Subcommand)]
pub enum Registry {
    /// Store the credentials with which nodes pull images from a registry
    Login(RegistryLogin),
    /// Remove the stored credentials for a registry
    Logout {
        /// Registry, such as `ghcr.io`
        registry: String,
    },
    /// List the stored credentials of a namespace, without passwords
    Ls {
        #[command(flatten)]
        list: ListOptions,
    },
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "The credentials apply to the images of services in the namespace (-n). Without --username, \
the credentials of `docker login` or `podman login` are copied, also from credential helpers. A node tries \
them before they are stored.

Examples:
  wharf registry login ghcr.io
  printf %s \"$PASSWORD\" | wharf registry login -n shop ghcr.io --username shop-bot
  wharf registry login gcr.io --username _json_key < key.json"
)]
pub struct RegistryLogin {
    /// Registry, such as `ghcr.io`, `docker.io` or `10.0.0.5:5000`
    pub registry: String,
    /// User name. The password is read from standard input
    #[arg(short, long, value_name = "NAME")]
    pub username: Option<String>,
    /// Store the credentials without trying them at the registry
    #[arg(long)]
    pub no_verify: bool,
}
