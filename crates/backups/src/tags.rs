//! The facts about a backup that restic has no field for, as tags of its snapshot. Later versions must read them.

use model::{BackupSubject, Retention, StoredBackup};

pub fn write(backup: &StoredBackup) -> Vec<String> {
    let keep = backup.keep.counts().map(|count| count.to_string()).join("/");
    let origins = backup.subjects.iter().map(|(subject, origin)| format!("{subject}={origin}"));
    let needs = backup.needs.iter().map(|image| format!("needs={image}"));
    [format!("sequence={}", backup.sequence), format!("keep={keep}")]
        .into_iter()
        .chain(origins)
        .chain(needs)
        .collect()
}

/// Returns the further tag that names the cluster which has made a backup.
pub fn of_cluster(cluster: model::ClusterId) -> String {
    format!("cluster={cluster}")
}

/// Returns a description without id, time and size. `None` for a snapshot that wharf has not made, and must leave alone.
pub fn read(paths: &[String], tags: &[String]) -> Option<StoredBackup> {
    let all =
        |name: &str| Vec::from_iter(tags.iter().filter_map(|tag| tag.strip_prefix(name)?.strip_prefix('=')));
    let counts: Option<Vec<u32>> = all("keep").first()?.split('/').map(|count| count.parse().ok()).collect();
    let subject =
        |path: &String| Some((path.parse::<BackupSubject>().ok()?, all(path).first()?.parse().ok()?));
    Some(StoredBackup {
        sequence: all("sequence").first()?.parse().ok()?,
        subjects: paths.iter().map(subject).collect::<Option<_>>()?,
        keep: Retention::from_counts(counts?.try_into().ok()?),
        needs: all("needs").iter().map(|image| image.parse().ok()).collect::<Option<_>>()?,
        ..StoredBackup::default()
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn reads_what_it_writes_beside_tags_of_users(
            path in "/state|/images/sha256:[0-9a-f]{64}|/volumes/[a-z]{1,9}/[a-z]--[a-z0-9]\\.[1-9][0-9]{0,3}",
            (sequence, origin, counts) in any::<(u64, u64, [u32; 5])>(),
            other in ".*",
        ) {
            let (subjects, keep) = ([(path.parse().unwrap(), origin)].into(), Retention::from_counts(counts));
            let needs = [model::Digest::of(path.as_bytes())].into();
            let backup = StoredBackup { sequence, subjects, keep, needs, ..StoredBackup::default() };
            let tags = [write(&backup), vec![other.clone()]].concat();
            prop_assert_eq!(read(&[path], &tags), Some(backup));
            prop_assert_eq!(read(&[other], &tags), None);
        }
    }
}
