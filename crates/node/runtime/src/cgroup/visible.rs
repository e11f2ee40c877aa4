//! The v1 hierarchies inside a container, in the layout of Docker, which programs expect.
//!
//! HotSpot, for example, ignores all limits unless it finds memory, cpu, cpuacct and cpuset. Each hierarchy is a
//! directory with the name of its mount point on the host; controllers that are mounted together have links to it.

use std::path::{Path, PathBuf};

use super::{Groups, Layout};

/// A hierarchy to mount in the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VisibleHierarchy {
    /// The container's group on the host, which is mounted as the directory.
    pub(crate) group: PathBuf,
    /// The name of the directory, such as `memory` or `cpu,cpuacct`.
    pub(crate) directory: String,
    /// The controllers whose names differ from the directory's.
    pub(crate) links: Vec<String>,
}

impl Groups {
    /// Returns every v1 hierarchy in which the container has a group, sorted by directory.
    pub(crate) fn visible(&self, layout: &Layout) -> Vec<VisibleHierarchy> {
        let devices = self.shared_devices.iter().map(|group| ("devices", group));
        let groups =
            self.v1.iter().chain(&self.shared).map(|(name, group)| (name.as_str(), group)).chain(devices);
        let mut visible: Vec<VisibleHierarchy> = Vec::new();
        for (controller, group) in groups {
            let Some(directory) = layout.v1.get(controller).and_then(|mount| directory_name(mount)) else {
                continue;
            };
            let index = visible.iter().position(|other| other.group == *group).unwrap_or_else(|| {
                visible.push(VisibleHierarchy {
                    group: group.clone(),
                    directory: directory.clone(),
                    links: Vec::new(),
                });
                visible.len() - 1
            });
            // Programs do not look for named hierarchies without controllers.
            if controller != directory && !controller.starts_with("name=") {
                visible[index].links.push(controller.to_owned());
            }
        }
        visible.sort_by(|one, other| one.directory.cmp(&other.directory));
        visible
    }
}

fn directory_name(mount: &Path) -> Option<String> {
    mount.file_name()?.to_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroup::layout;
    use crate::plan::Limits;

    #[test]
    fn shows_hierarchies_as_docker_does() -> Result<(), Box<dyn std::error::Error>> {
        let layout = Layout::of_mounts(layout::tests::HYBRID);
        let groups = Groups::plan(&layout, "wharf", &"web.1".parse()?, &Limits::default())?;
        let row = |group: &str, directory: &str, links: &[&str]| VisibleHierarchy {
            group: group.into(),
            directory: directory.into(),
            links: links.iter().map(ToString::to_string).collect(),
        };
        let expected = [
            row("/c/cpu,cpuacct/wharf/web.1", "cpu,cpuacct", &["cpu", "cpuacct"]),
            row("/c/memory/wharf/web.1", "memory", &[]),
            row("/c/systemd/wharf/Standard", "systemd", &[]),
        ];
        assert_eq!(groups.visible(&layout), expected);
        Ok(())
    }
}
