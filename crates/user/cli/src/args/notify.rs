//! Arguments of `wharf notify`.

use std::{path::PathBuf, time::Duration};

use clap::{Args as ClapArgs, Subcommand, ValueEnum};
use model::{Name, Severity};

use super::{ListOptions, target::read_name, value::read_duration};

pub const NOTIFY: &str = "Manage the receivers of messages about problems and deploys.

A receiver gets a message when a problem of `wharf status` begins and when it ends. With --namespace, it belongs to \
that namespace and gets only its messages. Otherwise it belongs to the whole cluster. WHARF_NAMESPACE has no effect \
here.";

#[derive(Clone, Debug, Subcommand)]
pub enum Notify {
    /// Add a receiver, or replace the one with this name; its address is read from standard input
    Add(Box<NewReceiver>),
    /// List the receivers, with their errors and pending messages
    Ls {
        #[command(flatten)]
        list: ListOptions,
    },
    /// Remove a receiver with its pending messages
    Rm {
        /// Name of the receiver
        #[arg(value_parser = read_name)]
        name: Name,
    },
    /// Send a test message, and print the answer of the receiver
    Test {
        /// Name of the receiver
        #[arg(value_parser = read_name)]
        name: Name,
    },
}

#[derive(Clone, Debug, ClapArgs)]
#[command(
    after_help = "The address is a secret, so it is not an argument. On a terminal, the command asks for it.

Examples:
  wharf notify add ops
  wharf notify add team -n shop --deploys --address-file slack-url.txt
  wharf notify add mail --from wharf@example.com --to ops@example.com
  printf %s \"$PING_URL\" | wharf notify add watchdog --every 1m"
)]
pub struct NewReceiver {
    /// Name of the receiver
    // Text, as is the next field, because the errors of clap would repeat an address in this place.
    pub name: String,
    #[arg(hide = true)]
    pub unexpected: Vec<String>,
    /// File with the address, instead of standard input
    #[arg(long, value_name = "FILE")]
    pub address_file: Option<PathBuf>,
    /// Format of the requests. By default, that of a well-known address, and otherwise webhook
    #[arg(long)]
    pub format: Option<Format>,
    /// Least severity of the problems that cause a message
    #[arg(long, default_value = "warning")]
    pub severity: LeastSeverity,
    /// Also send a message for each deploy
    #[arg(long)]
    pub deploys: bool,
    /// Also send the messages about the previews of the namespace
    #[arg(long)]
    pub previews: bool,
    /// URL of the published dashboard, for links in messages
    #[arg(long, value_name = "URL")]
    pub dashboard: Option<String>,
    /// Ping a watchdog at this interval. Implies --format ping, whose default interval is 1m
    #[arg(long, value_name = "DURATION", value_parser = read_duration)]
    pub every: Option<Duration>,
    /// Sender of e-mail
    #[arg(long, value_name = "MAILBOX")]
    pub from: Option<String>,
    /// Recipient of e-mail; repeat it, or separate several with commas. Implies --format email
    #[arg(long, value_name = "MAILBOX", value_delimiter = ',')]
    pub to: Vec<String>,
    /// File with the access token for a protected topic of ntfy
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// File with the secret that signs a webhook. By default, a new webhook gets a random one, which is printed once
    #[arg(long, value_name = "FILE")]
    pub signing_secret_file: Option<PathBuf>,
    /// PEM file with the private CA of the receiver's server
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Signed JSON for your own programs
    Webhook,
    /// An incoming webhook of Slack or Mattermost
    Slack,
    /// A webhook of Discord
    Discord,
    /// A bot of Telegram: `https://api.telegram.org/botTOKEN/sendMessage?chat_id=CHAT`
    Telegram,
    /// The webhook of a workflow in Microsoft Teams
    Teams,
    /// A mail server: `smtps://USER:PASSWORD@HOST`, or `smtp://` for STARTTLS
    Email,
    /// A topic of ntfy
    Ntfy,
    /// No messages, but a periodic request, so that an outside service notices when the cluster is gone
    Ping,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LeastSeverity {
    Warning,
    Critical,
}

impl From<LeastSeverity> for Severity {
    fn from(severity: LeastSeverity) -> Severity {
        match severity {
            LeastSeverity::Warning => Severity::Warning,
            LeastSeverity::Critical => Severity::Critical,
        }
    }
}
