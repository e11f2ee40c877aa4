//! `wharf cluster backup`, `restore`, `recover` and `lock`: work on the files of a server or a backup.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use client::ClusterClient;
use model::{ClusterId, Name};
use proto::v1::{self, backup_part::Part};
use server::recovery::{
    self, NewServer,
    backup::{self, Writer},
};
use tonic::Streaming;
use trust::seal;

use super::join::membership;
use crate::{
    args,
    credentials::key_files::BackupSecret,
    exit::{Code, Failure, OrFail as _},
    host::membership::{Membership, trust_dir},
    output::{clock, say},
};

pub async fn backup(client: &mut ClusterClient, args: args::Backup) -> Result<Code, Failure> {
    let args::Backup { file, key } = args;
    let lock = key.for_writing(&file)?;
    let mut parts = client.backup(v1::BackupRequest {}).await?.into_inner();
    let draft = with_suffix(&file, ".tmp");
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

pub fn restore(args: args::Restore) -> Result<Code, Failure> {
    let args::Restore { file, key, data, data_keys, address } = args;
    let lock = key.for_reading(&file)?;
    let unlock = match &lock {
        BackupSecret::KeyFile { key, .. } => seal::Unlock::KeyFile(key),
        BackupSecret::Passphrase(passphrase) => seal::Unlock::Passphrase(passphrase),
    };
    let opened = File::open(&file).or_cannot("read", &file)?;
    let backup = backup::read(io::BufReader::new(opened), unlock)
        .or_fail(format!("{} cannot be restored", file.display()))?;
    let membership = membership(address, true, Default::default())?;
    let itself = NewServer {
        name: Name::new(&membership.name).or_fail("--name is not a valid server name")?,
        address: membership.advertise.clone(),
        trust_dir: trust_dir(&data),
    };
    let restored = recovery::restore(&data, data_keys.unlock()?, &backup, itself, clock::now())
        .or_fail(format!("{} cannot be restored", file.display()))?;
    if restored.accepts_members {
        membership.write(&data)?;
    }
    say(format_args!(
        "restored cluster {} with {} services, as of {}",
        restored.cluster,
        restored.services,
        client::display::utc(backup.taken_at)
    ));
    print_removed_members(&restored.gone);
    Ok(Code::Done)
}

pub fn recover(args: args::Recover) -> Result<Code, Failure> {
    let args::Recover { data, data_keys, advertise } = args;
    let recovered = recovery::recover(&data, data_keys.unlock()?, advertise.clone(), clock::now());
    let recovered = recovered.or_fail(format!("{} cannot be recovered", data.display()))?;
    if let (Some(advertise), Some(known)) = (advertise, Membership::read(&data)?) {
        Membership { advertise, ..known }.write(&data)?;
    }
    say(format_args!(
        "server {} is now the only voter of cluster {}, with the log up to entry {} of term {}",
        recovered.member, recovered.cluster, recovered.last_index, recovered.last_term
    ));
    if let Some(address) = &recovered.address {
        say(format_args!("its address for other hosts is {address}"));
    }
    print_removed_members(&recovered.gone);
    Ok(Code::Done)
}

pub fn lock(args: args::LockKeys) -> Result<Code, Failure> {
    let args::LockKeys { data, data_keys, new_key_file, new_passphrase_file } = args;
    let new = args::DataKeys { key_file: new_key_file.clone(), passphrase_file: new_passphrase_file };
    let locked = recovery::lock(&data, data_keys.unlock()?, new.unlock()?);
    locked.or_cannot("change the protection of the data keys in", &data)?;
    say(match new_key_file {
        Some(file) => {
            format!("the data keys now require {}: start the server with --key-file", file.display())
        }
        None => {
            "the data keys now require the passphrase: start the server with --passphrase-file".to_owned()
        }
    });
    Ok(Code::Done)
}

fn print_removed_members(gone: &[String]) {
    if !gone.is_empty() {
        say(format_args!("removed from the cluster, and must never be started again: {}", gone.join(", ")));
    }
}

fn with_suffix(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}
