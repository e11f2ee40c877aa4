//! `wharf volume files` and `wharf volume cp`: read single files of a volume, whether or not a replica runs.

use std::{io, path::Path};

use bytes::Bytes;
use client::{Client, display, levels::require_level, text::one_line};
use model::{FeatureLevel, Timestamp, VolumeKey};
use prost::Message as _;
use proto::v1;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::{
    args::ListOptions,
    exit::{Failure, OrFail as _},
    output::{format::List, table::Table},
    verbs::containers::cp::archive::Chunks,
};

/// The files of a volume: the present ones, or those in a backup.
pub struct Files<'a>(pub &'a VolumeKey, pub Option<v1::BackupChoice>);

pub async fn list(
    client: &mut Client,
    from: Files<'_>,
    path: &str,
    options: &ListOptions,
) -> Result<(), Failure> {
    let mut answer = read(client, from, v1::VolumePart { path: normalized(path), only_list: true }).await?;
    let mut bytes = Vec::new();
    while let Some(message) = answer.message().await? {
        bytes.extend(message.chunk);
    }
    let mut files = v1::VolumeFiles::decode(&bytes[..]).or_fail("the list of the node is invalid")?.files;
    files.sort_by(|one, other| one.path.cmp(&other.path));
    let view = |file: &v1::volume_files::File| {
        let at = Timestamp(u64::try_from(file.modified_at_unix_s).unwrap_or(0).saturating_mul(1_000));
        let (owner, mode) = (format!("{}:{}", file.uid, file.gid), format!("{:04o}", file.mode));
        let (size, at) = (file.size_bytes, display::utc(at));
        json!({ "path": file.path, "sizeBytes": size, "owner": owner, "mode": mode, "modifiedAt": at })
    };
    let row = |file: &v1::volume_files::File| {
        let [path, owner, mode, at] = ["path", "owner", "mode", "modifiedAt"]
            .map(|name| one_line(view(file)[name].as_str().unwrap_or_default()));
        vec![path, file.size_bytes.to_string(), owner, mode, at]
    };
    options.sort(&mut files, view)?;
    options.print(List {
        names: files.iter().map(|file| one_line(&file.path)).collect(),
        json: Json::Array(files.iter().map(view).collect()),
        table: Table::new(&["PATH", "BYTES", "OWNER", "MODE", "MODIFIED"], files.iter().map(row).collect()),
    })
}

/// Copies a file or folder into a local folder, which is created if it is missing.
pub async fn copy(client: &mut Client, from: Files<'_>, path: &str, to: &Path) -> Result<(), Failure> {
    let path = normalized(path);
    let mut answer = read(client, from, v1::VolumePart { path: path.clone(), only_list: false }).await?;
    std::fs::create_dir_all(to).or_cannot("create", to)?;
    // Files get their names only when they are complete.
    let draft = tempfile::Builder::new().prefix(".wharf-cp-").tempdir_in(to).or_cannot("write", to)?;
    let ((sender, received), folder) = (mpsc::channel::<Bytes>(16), draft.path().to_owned());
    let unpacking =
        tokio::task::spawn_blocking(move || tar::Archive::new(Chunks::new(received)).unpack(folder));
    while let Some(message) = answer.message().await?
        && sender.send(message.chunk).await.is_ok()
    {}
    drop(sender);
    unpacking.await.map_err(io::Error::other).flatten().or_cannot("write", to)?;
    let parent = Path::new(&path).parent().unwrap_or(Path::new(""));
    move_entries(&draft.path().join(parent), to).or_cannot("write", to)
}

fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in from.read_dir()? {
        let entry = entry?;
        let place = to.join(entry.file_name());
        match entry.file_type()?.is_dir() && place.symlink_metadata().is_ok_and(|it| it.is_dir()) {
            true => move_entries(&entry.path(), &place)?,
            false => std::fs::rename(entry.path(), place)?,
        }
    }
    Ok(())
}

async fn read(
    client: &mut Client,
    from: Files<'_>,
    part: v1::VolumePart,
) -> Result<Streaming<v1::BackupVolumeResponse>, Failure> {
    require_level(client, FeatureLevel::KEPT_FILES, "access to single files of volumes").await?;
    let request = v1::BackupVolumeRequest {
        volume: Some(from.0.into()),
        live: false,
        part: Some(part),
        backup: from.1,
    };
    Ok(client.backup_volume(request).await?.into_inner())
}

fn normalized(path: &str) -> String {
    path.split('/').filter(|part| !["", "."].contains(part)).collect::<Vec<_>>().join("/")
}
