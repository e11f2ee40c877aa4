//! Arguments of `wharf volume`.

use std::path::PathBuf;

use clap::Subcommand;
use model::CopyId;

use super::{ListOptions, OutputFormat};
use crate::args::{completion, target::Target};

#[derive(Clone, Debug, Subcommand)]
pub enum Volume {
    /// List volumes with their nodes, and copies that the cluster does not know
    Ls {
        /// List those of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        #[command(flatten)]
        list: ListOptions,
    },
    /// Show the copies of a volume and the progress of its transfer
    Describe {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// List the files in a folder of a volume
    Files {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// Path in the volume
        #[arg(default_value = ".")]
        path: String,
        /// Read another copy than the current one, by its id from `wharf volume describe`
        #[arg(long, value_name = "ID", value_parser = copy_id)]
        copy: Option<CopyId>,
        #[command(flatten)]
        list: ListOptions,
    },
    /// Copy a file or folder out of a volume; no replica has to run
    Cp {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// Path in the volume, or . for all its files
        path: String,
        /// Local folder that gets the copy
        folder: PathBuf,
        /// Read another copy than the current one, by its id from `wharf volume describe`
        #[arg(long, value_name = "ID", value_parser = copy_id)]
        copy: Option<CopyId>,
    },
    /// Copy a pinned folder of a host into a volume, which its services then use instead
    Convert {
        /// Name, such as shop/host--srv--db
        #[arg(add = completion::volumes())]
        name: Target,
    },
    /// Move the data to another node while the service runs
    #[command(
        after_help = "The node copies the data while the replica runs. The replica is stopped only for the last changes, and \
                            starts on the new node. All volumes of the replica move together. The earlier copy is kept for a day."
    )]
    #[command(mut_arg("wait", |wait| wait.short('w')))]
    Move {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// Name of the node. By default, the scheduler chooses one
        #[arg(add = completion::nodes())]
        node: Option<String>,
        /// Also move the other volumes of its namespace, except those of members and the folders of hosts
        #[arg(long)]
        project: bool,
        #[command(flatten)]
        ending: super::Ending,
    },
    /// End a move; the service continues with its present data
    Cancel {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
    },
    /// Use a copy that the cluster does not know, or return to an earlier one
    #[command(
        after_help = "Nodes have unknown copies after `wharf cluster restore` and `wharf join --again`. A running replica stops, \
                            and starts with the adopted copy. The copy that it had is kept for a day."
    )]
    Adopt {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// Id of the copy, from `wharf volume describe`. By default, the one with the newest data
        #[arg(long, value_name = "ID", value_parser = copy_id)]
        copy: Option<CopyId>,
        /// Also adopt the copies of the other volumes that a failover has left on that node
        #[arg(long)]
        project: bool,
    },
    /// Empty the volumes of one member of a replicated service, so that the others fill them again
    #[command(
        after_help = "For services with `replication`, and only while the others are ready, or running beside a ready primary. The member stops, and starts \
                            with WHARF_START=join: on another node if its own is lost. The earlier data is kept for a day."
    )]
    Empty {
        /// Name with the slot, such as db-data.2 or shop/db-data.2
        #[arg(add = completion::volumes())]
        name: Target,
    },
    /// Write a backup to a file
    #[command(
        after_help = "The file is a tar archive, compressed with zstd. It has the files of one moment: the node copies them while \
                            the replica runs, and freezes it for the last changes. Its connections stay open. A program that keeps data in \
                            memory can write it first:\n  \
                            wharf volume backup db-data db.tar.zst --after 'redis-cli save'\n\n\
                            The command runs in a shell in the container that uses the volume. If it fails, there is no backup."
    )]
    Backup {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// File to write; - for standard output
        file: PathBuf,
        /// Has no effect: every backup is made while the replica runs
        #[arg(long)]
        live: bool,
        /// Run this command in the container first
        #[arg(long, value_name = "COMMAND")]
        after: Option<String>,
    },
    /// Replace the data with that of a backup
    #[command(
        after_help = super::choices::restore("The archive is a tar file, optionally compressed with gzip or zstd. The replica continues with the present \
                            data until the restored data is complete. The earlier data is kept for a day.\n\n\
                            Example:\n  \
                            wharf volume restore shop/db-data db.tar.zst")
    )]
    Restore {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// Archive to read; - for standard input
        file: PathBuf,
        /// Name of the node for the data. By default, the present one
        #[arg(long, add = completion::nodes())]
        node: Option<String>,
        #[command(flatten)]
        consent: crate::args::Consent,
    },
    /// Copy a folder of this host into a volume
    #[command(
        after_help = "Owners, permissions, times and links are kept. Stop the programs that write to the folder first. The volume \
                            need not exist: import before the first apply, and the service starts with this data.\n\n\
                            Examples:\n  \
                            wharf volume import shop/db ./data/db\n  \
                            wharf volume import shop/db /var/lib/docker/volumes/shop_db/_data"
    )]
    Import {
        /// Name, such as db-data, db-data.2 or shop/db-data
        #[arg(add = completion::volumes())]
        name: Target,
        /// Folder whose content becomes that of the volume
        folder: PathBuf,
        /// Name of the node for the data. By default, the present one, or that of other volumes in the namespace
        #[arg(long, add = completion::nodes())]
        node: Option<String>,
        /// Replace the data of an existing volume. The earlier data is kept for a day
        #[arg(long)]
        replace: bool,
    },
    /// Delete volumes that no service uses; their data is kept for a day
    Rm {
        /// Names, such as db-data, db-data.2 or shop/db-data
        #[arg(required = true, value_name = "NAME", add = completion::volumes())]
        names: Vec<Target>,
        /// Delete only this earlier or unknown copy, even if a service uses the volume
        #[arg(long, value_name = "ID", value_parser = copy_id)]
        copy: Option<CopyId>,
        /// Delete the data at once
        #[arg(long)]
        now: bool,
        #[command(flatten)]
        consent: crate::args::Consent,
    },
}

/// Reads the id of a copy, or the name of its directory, which ends with the id.
fn copy_id(text: &str) -> Result<CopyId, String> {
    let id = text.rsplit('.').next().unwrap_or(text);
    id.parse()
        .map_err(|_| "an id has 13 letters and digits; `wharf volume describe` lists the copies".to_owned())
}
