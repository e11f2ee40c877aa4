//! Output of `wharf backup status` and `wharf backup ls`.

use client::{
    Client,
    backups::describe,
    display::{or_dash, size},
    views::Time,
};
use model::{Name, Timestamp};
use proto::v1::{self, get_backups_response::Item};
use serde::Serialize;

use super::{label, wait::changed_files};
use crate::{
    args::ListOptions,
    exit::Failure,
    output::{
        clock::{self, Clock},
        eprint,
    },
};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Subject {
    name: String,
    last_at: Option<Time>,
    next_at: Option<Time>,
    state: String,
    /// Only for volumes with two backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    upload_bytes_per_day: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Backup {
    id: String,
    at: Time,
    size_bytes: u64,
    content: Vec<String>,
    /// Only for closed previews.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Time>,
}

pub(super) fn status(answer: &v1::GetBackupsResponse, options: &ListOptions) -> Result<(), Failure> {
    eprint(&match &answer.location {
        Some(location) if answer.is_drill => {
            format!("this cluster is a drill, which only reads {location}\n")
        }
        Some(location) if answer.is_copy => format!("this cluster is a copy, which only reads {location}\n"),
        Some(location) => format!("destination: {location}\n"),
        None => "nothing is backed up; `wharf backup setup --help` shows how to begin\n".to_owned(),
    });
    if let Some(earlier) = &answer.earlier_location {
        eprint(&format!("earlier backups: {earlier}\n"));
    }
    if let Some(bytes) =
        answer.items.iter().filter_map(|item| item.upload_bytes_per_day).reduce(u64::saturating_add)
    {
        eprint(&format!("upload: about {} a day for the changes of volumes\n", size(bytes)));
    }
    let view = |item: &Item| {
        let activities = item
            .restore
            .iter()
            .map(|it| format!("restore: {}", describe(it)))
            .chain(item.backup.iter().map(describe));
        let state = match Vec::from_iter(activities).join("; ") {
            text if !text.is_empty() => text,
            _ if item.is_excluded => "excluded".to_owned(),
            _ => item.last_at_unix_ms.map_or("no backup", |_| "ok").to_owned() + &changed_files(item),
        };
        let [last_at, next_at] =
            [item.last_at_unix_ms, item.next_at_unix_ms].map(|at| at.map(Timestamp).map(Time));
        Subject {
            name: label(&item.subject),
            last_at,
            next_at,
            state,
            upload_bytes_per_day: item.upload_bytes_per_day,
        }
    };
    let clock = Clock::at(clock::now());
    options.print(options.list(
        answer.items.iter().map(view).collect(),
        &["NAME", "LAST", "NEXT", "STATE"],
        |it| {
            let (last, next) = (
                it.last_at.map(|at| clock.age(at.0) + " ago"),
                it.next_at.map(|at| format!("in {}", clock.until(at.0))),
            );
            vec![it.name.clone(), or_dash(last), or_dash(next), it.state.clone()]
        },
    )?)
}

pub(super) async fn list(
    client: &mut Client,
    namespace: Option<&Name>,
    only: &[String],
    options: &ListOptions,
) -> Result<(), Failure> {
    let request = v1::GetBackupsRequest { namespace: namespace.map(Name::to_string), lists: true };
    let answer = client.get_backups(request).await?.into_inner();
    let is_meant =
        |backup: &v1::StoredBackup| only.is_empty() || only.iter().any(|it| backup.subjects.contains_key(it));
    let all = Vec::from_iter(answer.backups.into_iter().filter(is_meant));
    let foreign = Vec::from_iter(
        answer.foreign_backups.into_iter().filter(is_meant).map(|backup| format!("{:.8}", backup.id)),
    );
    if !foreign.is_empty() {
        eprint(&format!(
            "note: other clusters have made further backups there: {}\n",
            model::listing::first_few(foreign, 20)
        ));
    }
    if all.is_empty() {
        eprint("no backups\n");
    }
    let view = |it: v1::StoredBackup| {
        let content = it.subjects.keys().map(|subject| label(subject)).collect();
        let expires_at = answer.expires_at_unix_ms.get(&it.id).map(|at| Time(Timestamp(*at)));
        Backup { id: it.id, at: Time(Timestamp(it.at_unix_ms)), size_bytes: it.bytes, content, expires_at }
    };
    let clock = Clock::at(clock::now());
    options.print(options.list(
        all.into_iter().map(view).collect(),
        &["ID", "TIME", "SIZE", "CONTENT"],
        |it| {
            let end = it.expires_at.map(|at| format!(" (closed preview, expires {})", clock.time(at.0)));
            let content = it.content.join(",") + &end.unwrap_or_default();
            vec![format!("{:.8}", it.id), clock.time(it.at.0), size(it.size_bytes), content]
        },
    )?)
}
