//! Shows which data returns, orders the restores, and waits for them.

use client::{Client, display::size, text::one_line};
use model::{BackupSubject, Timestamp};
use proto::v1::{self, restore_backups_request::Scope};

use super::{label, wait};
use crate::{
    args::backups::Recovery,
    exit::Failure,
    output::{
        clock::{self, Clock},
        eprint, print,
    },
    verbs::confirm::confirm,
};

pub(super) async fn run(client: &mut Client, scope: Scope, options: Recovery) -> Result<(), Failure> {
    let next_steps = match &scope {
        Scope::Cluster(cluster) if !cluster.is_drill => {
            "The services start now; `wharf status` shows those that cannot. Point your DNS records to the new hosts, and \
             give users and CI new access: the tokens of the lost cluster do not work here.\n"
        }
        Scope::Cluster(_) | Scope::Host(_) => {
            "The services start now; `wharf status` shows those that cannot.\n"
        }
        Scope::Volumes(_) => "",
    };
    let request = v1::RestoreBackupsRequest {
        scope: Some(scope),
        choice: options.at.at,
        dry_run: options.dry_run || !options.yes,
    };
    let mut plan = client.restore_backups(request.clone()).await?.into_inner();
    print(&text(&plan))?;
    if options.dry_run {
        return Ok(());
    } else if !options.yes {
        confirm()?;
        plan = client
            .restore_backups(v1::RestoreBackupsRequest { dry_run: false, ..request })
            .await?
            .into_inner();
    }
    let restored = plan
        .items
        .into_iter()
        .filter(|item| item.backup.is_some() && item.subject.parse() != Ok(BackupSubject::State));
    wait::for_restores(client, restored.map(|item| item.subject).collect()).await?;
    eprint(next_steps);
    Ok(())
}

fn text(plan: &v1::RestoreBackupsResponse) -> String {
    let clock = Clock::at(clock::now());
    let items = plan.items.iter().map(|item| match (label(&item.subject), &item.backup) {
        (name, Some(backup)) => {
            let (at, bytes) = (Timestamp(backup.at_unix_ms), size(backup.bytes));
            format!(
                "{name} returns as of {} ({} ago; backup {:.8}, {bytes})",
                clock.time(at),
                clock.age(at),
                backup.id
            )
        }
        (name, None) if matches!(item.subject.parse(), Ok(BackupSubject::Image(_))) => {
            format!("{name} has NO BACKUP; deploy its service again")
        }
        (name, None) => format!("{name} has NO BACKUP, and begins again without data"),
    });
    client::text::lines(items.chain(plan.notes.iter().map(|note| one_line(note))))
}
