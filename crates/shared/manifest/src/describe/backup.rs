//! The settings for the off-site backups of a service's volumes.

use model::{BackupPolicy, Retention};

use crate::leaf::schedule::{CRON, TIME_ZONE};
use crate::leaf::{BOOLEAN, Int, TEXT};
use crate::shape::List;
use crate::shape::record::{Fields, Record, lens};

pub(super) fn policy() -> Record<BackupPolicy> {
    let fields = Fields::<BackupPolicy>::new()
        .field("enabled", "`false` leaves out the volumes that no other service backs up.", BOOLEAN, lens!(enabled))
        .field(
            "exclude",
            "Volumes to leave out, by their names or by their paths in the container.",
            List { item: TEXT, min: 0, max: 256 },
            lens!(exclude),
        )
        .optional(
            "schedule",
            "The times of the backups, like the `schedule` of a job. By default, that of `wharf backup setup`.",
            CRON,
            lens!(schedule),
        )
        .field("timeZone", "The time zone of `schedule`.", TIME_ZONE, lens!(time_zone))
        .optional(
            "keep",
            "The backups to keep. By default `{last: 10, hourly: 12, daily: 14, weekly: 8, monthly: 6}`.",
            retention(),
            lens!(keep),
        )
        .optional(
            "command",
            "A shell command that runs in the main container before each backup. If it fails, the backup fails.",
            TEXT,
            lens!(command),
        )
        .field(
            "beforeDeploy",
            "Whether a new image of this service, and each migration in its namespace, waits for a backup of the namespace.",
            BOOLEAN,
            lens!(before_deploy),
        );
    Record::new("Backup", "The off-site backups of the volumes.", BackupPolicy::default(), fields)
}

fn retention() -> Record<Retention> {
    let count = || Int { min: 0, max: 10_000 };
    let fields = Fields::<Retention>::new()
        .field("last", "The number of the newest backups.", count(), lens!(last))
        .field("hourly", "The number of hours whose first backup is kept.", count(), lens!(hourly))
        .field("daily", "The same for days, in UTC. 7 if only `last` is set.", count(), lens!(daily))
        .field("weekly", "The same for weeks.", count(), lens!(weekly))
        .field("monthly", "The same for periods of 30 days.", count(), lens!(monthly));
    let about =
        "Numbers of backups. Periods without a backup do not count, and the last backup always stays.";
    Record::new("Retention", about, Retention::default(), fields)
}
