//! Arguments of `wharf backup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use proto::v1::BackupChoice;

use super::{ListOptions, completion, target::Target, value::Since};

#[derive(Clone, Debug, Args)]
pub struct Backups {
    #[command(subcommand)]
    pub verb: Option<BackupVerb>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum BackupVerb {
    /// Choose the destination, and back up everything daily from now on
    #[command(
        after_help = "The credentials of a bucket are read from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and \
        AWS_SESSION_TOKEN. Run the command again to change them, or to get the recovery key again.\n\n\
        Examples:\n  \
        wharf backup setup https://s3.eu-central-1.amazonaws.com/acme-backups/wharf\n  \
        wharf backup setup /mnt/nas/wharf"
    )]
    Setup {
        #[command(flatten)]
        destination: Destination,
        /// Cron expression for all volumes whose services have no `backup.schedule`, such as "0 * * * *". At first, daily
        /// at 03:00 UTC
        #[arg(long, value_name = "CRON")]
        schedule: Option<String>,
        /// Use a destination that belongs to another cluster, which then makes no more backups
        #[arg(long)]
        take_over: bool,
        /// Do not wait for the first backup
        #[arg(short, long)]
        detach: bool,
    },
    /// Show the last and the next backup of everything, with progress and failures
    #[command(after_help = "Example:
  wharf backup status   is each volume backed up, and how long ago?")]
    Status(ListOptions),
    /// Make a backup now, and wait for it
    #[command(after_help = "Examples:
  wharf backup now                back up everything
  wharf backup now shop/db-data   back up one volume")]
    Now {
        /// Volumes, such as db-data or shop/db-data. By default, everything
        #[arg(value_name = "VOLUME", add = completion::volumes())]
        names: Vec<Target>,
    },
    /// List the backups at the destination
    Ls {
        /// List only those of this volume
        #[arg(value_name = "VOLUME", add = completion::volumes())]
        name: Option<Target>,
        #[command(flatten)]
        list: ListOptions,
    },
    /// List the files in a folder of a backup
    Files {
        /// Name, such as db-data or shop/db-data
        #[arg(value_name = "VOLUME", add = completion::volumes())]
        name: Target,
        /// Path in the volume
        #[arg(default_value = ".")]
        path: String,
        #[command(flatten)]
        at: At,
        #[command(flatten)]
        list: ListOptions,
    },
    /// Copy a file or folder out of a backup
    Cp {
        /// Name, such as db-data or shop/db-data
        #[arg(value_name = "VOLUME", add = completion::volumes())]
        name: Target,
        /// Path in the volume, or . for all its files
        path: String,
        /// Local folder that gets the copy
        folder: PathBuf,
        #[command(flatten)]
        at: At,
    },
    /// Return volumes to a backup; their present data is kept for a day
    #[command(after_help = super::choices::restore("Examples:
  wharf backup restore shop/db-data --at 2h                return to the data of two hours ago
  wharf backup restore shop/db-data --as staging/db-data   look at the newest backup first"))]
    Restore {
        /// Volumes, such as db-data or shop/db-data. Name all volumes of a replica to restore them together
        #[arg(required = true, value_name = "VOLUME", add = completion::volumes())]
        names: Vec<Target>,
        #[command(flatten)]
        at: At,
        /// Restore into another volume, such as staging/db-data
        #[arg(long = "as", value_name = "VOLUME")]
        target: Option<Target>,
        /// Name of the node for the data. By default, the present one
        #[arg(long, add = completion::nodes())]
        node: Option<String>,
        /// Delete the present data first, if the disk has no room for both. Its services must be scaled to 0
        #[arg(long, conflicts_with = "node")]
        in_place: bool,
        #[command(flatten)]
        consent: crate::args::Consent,
        /// Only show which backups would be restored
        #[arg(long)]
        dry_run: bool,
    },
    /// End the restores of volumes
    Cancel {
        /// Volumes, such as db-data or shop/db-data
        #[arg(required = true, value_name = "VOLUME", add = completion::volumes())]
        names: Vec<Target>,
    },
    /// Restore the volumes of a lost host on other nodes, and remove its node and server
    #[command(after_help = super::choices::restore("Example:
  wharf backup recover-host host-3"))]
    RecoverHost {
        /// Name of the node
        #[arg(add = completion::nodes())]
        node: String,
        #[command(flatten)]
        recovery: Recovery,
    },
    /// Bring a lost cluster back into this empty one
    #[command(after_help = super::choices::restore("Example:
  wharf backup recover-cluster /mnt/nas/wharf --key wharf-recovery.key"))]
    RecoverCluster {
        #[command(flatten)]
        destination: Destination,
        /// Try the recovery while the real cluster runs: nothing is written, scheduled or sent to the outside
        #[arg(long)]
        drill: bool,
        /// Make a copy, such as for staging: it only reads the destination, and the real cluster keeps making backups
        #[arg(long, conflicts_with = "drill")]
        copy: bool,
        /// Id of the cluster whose backups return, if the destination has those of several
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
        #[command(flatten)]
        recovery: Recovery,
    },
    /// Verify a part of the stored backups now
    Check,
    /// Remove expired backups now
    Prune,
    /// Delete backups, such as those of a deleted volume
    Rm {
        /// Ids, from `wharf backup ls`
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        #[command(flatten)]
        consent: crate::args::Consent,
    },
    /// Make no further backups; those at the destination stay
    Off,
}

#[derive(Clone, Debug, Args)]
pub struct Destination {
    /// A bucket as https://HOST/BUCKET/PREFIX or https://BUCKET.HOST/PREFIX, or the absolute path of a folder that all
    /// hosts mount
    #[arg(value_name = "DESTINATION")]
    pub location: String,
    /// File with the recovery key. By default, wharf-recovery.key in your home folder
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Region of the bucket, if wharf does not find it
    #[arg(long)]
    pub region: Option<String>,
    /// Certificate of a private CA of the storage, in PEM
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub struct Recovery {
    #[command(flatten)]
    pub at: At,
    /// Only show which backups would be restored
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(short, long)]
    pub yes: bool,
}

#[derive(Clone, Debug, Args)]
pub struct At {
    /// Use the last backup up to a time, such as "2026-01-31 12:00" or 2h, or the one with an id. By default, the newest
    #[arg(long, value_name = "TIME|ID", value_parser = choice)]
    pub at: Option<BackupChoice>,
}

fn choice(text: &str) -> Result<BackupChoice, String> {
    if text.len() >= 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(BackupChoice { id: text.to_owned(), not_after_unix_ms: None });
    }
    Ok(BackupChoice {
        id: String::new(),
        not_after_unix_ms: Some(Since::read(text)?.moment(crate::output::clock::now()).0),
    })
}
