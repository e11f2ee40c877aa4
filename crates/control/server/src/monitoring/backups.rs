//! The metrics of off-site backups.

use manager::View;
use metrics::{Labels, Page};
use model::BackupSubject;

use crate::leader::backups::now;

pub(super) fn describe(page: &mut Page, view: &View) {
    let (state, now) = (&view.state, now(view));
    if !state.backups().are_on() {
        return;
    }
    let subjects = || state.backup_subjects().chain([BackupSubject::Check, BackupSubject::Prune]);
    let labels = |subject: &BackupSubject| -> Labels { vec![("subject", subject.label())] };
    let has_failed = |it: &BackupSubject| {
        state.backups().record(it).is_some_and(|it| it.failure.is_some())
            || data_planner::is_overdue(state, it, now)
    };
    page.gauges(
        "wharf_backup_last_success_timestamp_seconds",
        "The time of the last backup of a volume, an image or the state, or of the last check or pruning",
        subjects().filter_map(|it| Some((labels(&it), state.backups().record(&it)?.done_at?.0 as f64 / 1e3))),
    );
    page.gauges(
        "wharf_backup_failed",
        "1 if the last attempt failed or the next one is overdue, else 0",
        subjects().map(|it| (labels(&it), f64::from(u8::from(has_failed(&it))))),
    );
}
