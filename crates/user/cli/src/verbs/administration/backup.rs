//! `wharf cluster backup`: writes the state of the cluster to an encrypted file.

use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use client::ClusterClient;
use model::ClusterId;
use proto::v1::{self, backup_part::Part};
use tonic::Streaming;
use trust::{backup::Writer, seal};

use crate::{
    args,
    credentials::key_files::BackupSecret,
    exit::{Code, Failure, OrFail as _},
    output::{clock, say},
};

pub async fn run(client: &mut ClusterClient, args: args::Backup) -> Result<Code, Failure> {
    let args::Backup { file, key } = args;
    let lock = key.for_writing(&file)?;
    let mut parts = client.backup(v1::BackupRequest {}).await?.into_inner();
    let draft = file.with_added_extension("tmp");
    let written = write(&draft, &mut parts, &lock).await.and_then(|length| {
        let named = fs::rename(&draft, &file).and_then(|()| durable_file::sync_folder_of(&file));
        named.map(|()| length).or_cannot("write", &file)
    });
    if written.is_err() {
        // Remove an incomplete backup.
        let _ = fs::remove_file(&draft);
    }
    say(format_args!("wrote the backup {}, {} bytes", file.display(), written?));
    if let BackupSecret::KeyFile { path, .. } = &lock {
        say(format_args!(
            "it can be restored only with the key {}: store that in another place",
            path.display()
        ));
    }
    Ok(Code::Done)
}

async fn write(
    draft: &Path,
    parts: &mut Streaming<v1::BackupPart>,
    lock: &BackupSecret,
) -> Result<u64, Failure> {
    let cut = || Failure::new("the connection was lost before the backup was complete");
    let Some(Part::Begin(begin)) = parts.message().await?.and_then(|part| part.part) else {
        return Err(cut());
    };
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(draft);
    let file = io::BufWriter::new(file.or_cannot("write", draft)?);
    let lock = match lock {
        BackupSecret::KeyFile { key, .. } => seal::Lock::KeyFile(key),
        BackupSecret::Passphrase(passphrase) => seal::Lock::Passphrase(passphrase, seal::KdfParams::DEFAULT),
    };
    let cluster = ClusterId(begin.cluster);
    let mut writer =
        Writer::begin(file, cluster, begin.version, clock::now(), lock).or_cannot("write", draft)?;
    let mut length = 0;
    loop {
        match parts.message().await?.and_then(|part| part.part) {
            Some(Part::Data(data)) => {
                length += data.len() as u64;
                writer.data(&data).or_cannot("write", draft)?;
            }
            Some(Part::End(end)) if end.length == length => break,
            _ => return Err(cut()),
        }
    }
    let file = writer.finish().or_cannot("write", draft)?;
    let file = file.into_inner().map_err(io::IntoInnerError::into_error).or_cannot("write", draft)?;
    file.sync_all().or_cannot("write", draft)?;
    Ok(length)
}
