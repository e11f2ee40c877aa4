//! The volumes that the data of a mount would be in after another edit of the project, or with other local files.

use std::{collections::BTreeMap, path::Path};

use model::Name;

use super::{OfNode, Source, Storage, volume_names};
use crate::translate::{Context, names};

/// The volumes that an earlier apply may have used for a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relatives {
    /// The anonymous volume at its target, and those of its folder and of the folders around it.
    pub(super) names: Vec<Name>,
    /// The start of the names of the volumes of folders inside its folder.
    inner: Option<String>,
}

impl Relatives {
    pub fn contains(&self, volume: &Name) -> bool {
        let rest = self.inner.as_ref().and_then(|start| volume.as_str().strip_prefix(start));
        // A third `-` begins the hash of another folder.
        self.names.contains(volume) || rest.is_some_and(|rest| !rest.starts_with('-'))
    }
}

/// Whether a volume takes the place of a file or folder of a project.
pub fn is_folder_volume(volume: &Name) -> bool {
    ["dir--", "file--"].iter().any(|kind| volume.as_str().starts_with(kind))
}

impl<'a> Storage<'a> {
    /// Returns the relatives of the mounts of folders, by their workloads and targets.
    pub(in crate::translate) fn relatives(
        &self,
        context: &Context<'a>,
    ) -> BTreeMap<(Name, String), Relatives> {
        let directory = &context.project.directory;
        let mut all = BTreeMap::new();
        for workload in &context.workloads.all {
            for member in workload.members() {
                for mount in self.mounts_of(member.key) {
                    let folder = match &mount.source {
                        Source::Files(Some(_)) => None,
                        // A variable can spell a folder of the project as an absolute path.
                        Source::OfNode(OfNode::HostPath { path, .. }) => {
                            Some(Path::new(path)).filter(|path| path.starts_with(directory))
                        }
                        Source::Files(None) | Source::Volume { .. } | Source::OfNode(_) => {
                            mount.path.as_deref()
                        }
                    };
                    let Some(folder) = folder else { continue };
                    // The project directory does not contain the other volumes.
                    let folders = folder.ancestors().take_while(|outer| !directory.starts_with(outer));
                    let mut names: Vec<Name> =
                        folders.map(|it| volume_names::of_folder(&names::relative(it, directory))).collect();
                    let stem = names.first().and_then(|own| own.as_str().split("---").next());
                    let inner =
                        stem.filter(|_| folder.starts_with(directory)).map(|stem| format!("{stem}--"));
                    let shown = names::relative(folder, directory);
                    names.extend([volume_names::of_folder(&shown), volume_names::of_file(&shown)]);
                    names.push(volume_names::of_anonymous(member.key, &mount.target));
                    names.push(model::volume_names::of_host_path(&folder.to_string_lossy()));
                    all.insert((workload.name.clone(), mount.target.clone()), Relatives { names, inner });
                }
            }
        }
        all
    }
}
