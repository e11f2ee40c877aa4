//! The facts about a backup that restic has no field for, as tags of its snapshot. Later versions must read them.

use model::{BackupDetails, BackupSubject, Lineage, Retention, StoredBackup, Timestamp};

pub fn write(backup: &StoredBackup) -> Vec<String> {
    let keep = backup.keep.counts().map(|count| count.to_string()).join("/");
    let origins = backup.subjects.iter().map(|(subject, origin)| format!("{subject}={origin}"));
    let needs = backup.needs.iter().map(|image| format!("needs={image}"));
    [format!("sequence={}", backup.sequence), format!("keep={keep}")]
        .into_iter()
        .chain(origins)
        .chain(needs)
        .chain(of_details(&backup.details))
        .collect()
}

fn of_details(details: &BackupDetails) -> Vec<String> {
    let BackupDetails {
        cluster,
        lineage,
        data_time,
        planned_at,
        is_of_preview,
        is_frequent,
        changed,
        added_bytes: _,
    } = details;
    let mut tags = Vec::from_iter(cluster.map(|cluster| format!("cluster={cluster}")));
    tags.extend((lineage.since > 0).then(|| format!("owner-since={}", lineage.since)));
    tags.extend(lineage.ancestors.iter().map(|(cluster, last)| format!("ancestor={cluster}/{last}")));
    tags.extend(data_time.map(|time| format!("data-time={}", time.0)));
    tags.extend(planned_at.map(|time| format!("planned={}", time.0)));
    tags.extend(is_of_preview.then(|| "preview=true".to_owned()));
    tags.extend(is_frequent.then(|| "frequent=true".to_owned()));
    tags.extend(changed.iter().map(|path| format!("changed={path}")));
    tags
}

/// Returns a description without id, time and size. `None` for a snapshot that wharf has not made, and must leave alone.
pub fn read(paths: &[String], tags: &[String]) -> Option<StoredBackup> {
    let all =
        |name: &str| Vec::from_iter(tags.iter().filter_map(|tag| tag.strip_prefix(name)?.strip_prefix('=')));
    let counts: Option<Vec<u32>> = all("keep").first()?.split('/').map(|count| count.parse().ok()).collect();
    let subject =
        |path: &String| Some((path.parse::<BackupSubject>().ok()?, all(path).first()?.parse().ok()?));
    let number = |name| all(name).first()?.parse::<u64>().ok();
    let ancestor = |text: &str| {
        let (cluster, last) = text.split_once('/')?;
        Some((cluster.parse().ok()?, last.parse().ok()?))
    };
    let details = BackupDetails {
        // The snapshot has that in its summary.
        added_bytes: 0,
        cluster: all("cluster").first().and_then(|id| id.parse().ok()),
        lineage: Lineage {
            since: number("owner-since").unwrap_or(0),
            ancestors: all("ancestor").into_iter().filter_map(ancestor).collect(),
        },
        data_time: number("data-time").map(Timestamp),
        planned_at: number("planned").map(Timestamp),
        is_of_preview: all("preview") == ["true"],
        is_frequent: all("frequent") == ["true"],
        changed: all("changed").into_iter().map(str::to_owned).collect(),
    };
    Some(StoredBackup {
        details,
        sequence: number("sequence")?,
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
            let details = BackupDetails {
                added_bytes: 0,
                cluster: Some(model::ClusterId(origin)),
                lineage: Lineage { since: sequence, ancestors: [(model::ClusterId(sequence), origin)].into() },
                data_time: Some(Timestamp(origin)),
                planned_at: Some(Timestamp(sequence)),
                is_of_preview: origin % 2 == 0,
                is_frequent: origin % 3 == 0,
                changed: vec![other.clone()],
            };
            let backup = StoredBackup { sequence, subjects, keep, needs, details, ..StoredBackup::default() };
            let tags = [write(&backup), vec![other.clone()]].concat();
            prop_assert_eq!(read(&[path], &tags), Some(backup));
            prop_assert_eq!(read(&[other], &tags), None);
        }
    }
}
