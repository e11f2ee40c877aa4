//! Texts about off-site backups that the command line and the dashboard share.

use std::time::Duration;

use model::{BackupSubject, Name, listing::first_few};
use proto::v1::{self, get_backups_response::Activity};

use crate::{connect::Client, display::size, text::one_line};

/// How long a note may delay the output that it accompanies.
const PATIENCE: Duration = Duration::from_secs(2);
const MAX_NAMED: usize = 5;

/// Returns a note that names the volumes without a backup. `None` if there are none, or if the cluster does not tell.
pub async fn missing_note(client: &mut Client, namespace: Option<&Name>) -> Option<String> {
    let request = v1::GetBackupsRequest { namespace: namespace.map(Name::to_string), lists: false };
    let answer = tokio::time::timeout(PATIENCE, client.get_backups(request)).await.ok()?.ok()?.into_inner();
    let has_destination = answer.location.is_some();
    let included = answer.items.iter().filter(|item| !item.is_excluded);
    let missing = included.filter(|item| !has_destination || item.last_at_unix_ms.is_none());
    let volumes = missing.filter_map(|item| item.subject.parse::<BackupSubject>().ok()?.volume().cloned());
    let names = first_few(volumes, MAX_NAMED);
    let command = if has_destination { "status" } else { "setup --help" };
    (!names.is_empty()).then(|| format!("Volumes without a backup: {names}. See `wharf backup {command}`."))
}

/// Returns the progress or the failure of a backup or restore.
pub fn describe(activity: &Activity) -> String {
    match (&activity.failure, activity.progress) {
        (None, Some(now)) if now.total_bytes > 0 => {
            format!("{} of {}", size(now.done_bytes), size(now.total_bytes))
        }
        (Some(reason), _) if activity.is_pending => {
            format!("failed, and is tried again: {}", one_line(reason))
        }
        (Some(reason), _) => format!("failed: {}", one_line(reason)),
        (None, Some(_)) => "running".to_owned(),
        (None, None) => "waiting".to_owned(),
    }
}
