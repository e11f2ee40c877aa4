//! The paths that images declare with `VOLUME`. An apply can turn them into mounts of anonymous volumes.

use std::path::Path;

use crate::{ContainerSpec, Mount, Name, volume_names};

/// The fate of the files in such paths when a replica is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ImageVolumes {
    #[default]
    Discard,
    /// Each slot gets a volume for each path, except for temporary files.
    Keep,
}

impl ContainerSpec {
    /// Returns a mount for each of the `declared` paths that is in no other mount.
    pub fn image_volumes(&self, service: &Name, declared: &[String]) -> Vec<Mount> {
        let mut targets: Vec<String> = declared.iter().filter_map(|path| mountable(path)).collect();
        targets.sort();
        targets.dedup();
        targets
            .retain(|target| !self.mounts.iter().any(|mount| Path::new(target).starts_with(mount.target())));
        let owner = match self.name.as_str() {
            "main" => service.to_string(),
            other => format!("{service}.{other}"),
        };
        let mount = |target: String| Mount::of_volume(volume_names::anonymous(&owner, &target), target);
        targets.into_iter().map(mount).collect()
    }
}

/// Normalizes a path of an image. `None` if it has temporary files, or if nothing can be mounted there.
fn mountable(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    let is_temporary = matches!(
        parts[..],
        [] | ["tmp"] | ["var", "tmp"] | ["var", "run", ..] | ["run" | "proc" | "sys" | "dev", ..]
    );
    let is_valid = !parts.contains(&"..") && !path.contains(char::is_control);
    (is_valid && !is_temporary).then(|| format!("/{}", parts.join("/")))
}

/// Whether the name of a folder says that a replica can do without its files.
pub fn is_expendable(target: &str) -> bool {
    let mut words = target.split('/').map(|name| name.trim_start_matches('.'));
    words.any(|word| ["tmp", "temp", "cache", "caches", "log", "logs"].contains(&word))
}
