//! Explains in the words of the manifest why a file cannot be mounted on a folder, or a folder on a file.

use std::path::Path;

use model::{ContainerSpec, Mount, MountedValues};
use runtime::{Failure, StartError, Step};
use rustix::io::Errno;

/// Returns `None` for all other errors.
pub(in crate::host) fn explain(error: &StartError, container: &ContainerSpec) -> Option<String> {
    let StartError::Failed(Failure { step: Step::Mount, subject: target, errno: Some(errno), .. }) = error
    else {
        return None;
    };
    let mount = container.mounts.iter().find(|mount| Path::new(mount.target()) == Path::new(target))?;
    let outer = container.mounts.iter().map(Mount::target);
    let outer = outer.filter(|outer| *outer != mount.target() && Path::new(target).starts_with(outer));
    let place = outer
        .max_by_key(|outer| outer.len())
        .map_or("the image".to_owned(), |outer| format!("the mount at {outer}"));
    let (source, other_advice) = match mount {
        Mount::Values { source: MountedValues::Set(set), .. } => {
            (set.kind.as_str(), "mount one of its values with `key`")
        }
        Mount::Values { source: MountedValues::Template(_), .. } => ("template", ""),
        Mount::Image { .. } => ("mounted image", "mount one of its files with `subPath`"),
        Mount::HostPath { .. } => ("host path", "mount one of its files"),
        Mount::Volume { .. } => ("volume", "mount it at the folder of that file"),
        Mount::Tmpfs { .. } => ("tmpfs", "mount it at the folder of that file"),
        Mount::Nfs { .. } => ("NFS mount", "mount it at the folder of that file"),
    };
    match Errno::from_raw_os_error(*errno) {
        Errno::ISDIR => Some(format!(
            "{target} is a folder in {place}, but the {source} is a single file; add the name of the file to `target`"
        )),
        Errno::NOTDIR => Some(format!(
            "{target} is a file in {place}, but the {source} is a folder; {other_advice}, or choose another `target`"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use model::{Bytes, ValueRef, ValueSetKind};

    use super::*;
    use crate::compile::tests::container;

    #[test]
    fn names_the_kind_of_the_mount_and_what_is_at_its_target() {
        let set =
            ValueRef { kind: ValueSetKind::Secret, name: "db".parse().unwrap(), key: None, content: None };
        let mounts = vec![
            Mount::Values {
                target: "/srv/".into(),
                source: MountedValues::Set(set),
                owner: None,
                mode: None,
                executable: Default::default(),
                access: Default::default(),
            },
            Mount::Tmpfs { target: "/srv/key".into(), size: Bytes(4096) },
        ];
        let main = ContainerSpec { mounts, ..container("main") };
        let told = |target: &str, errno: Errno| {
            let errno = Some(errno.raw_os_error());
            let failure = Failure { step: Step::Mount, subject: target.into(), reason: String::new(), errno };
            explain(&StartError::Failed(failure), &main).unwrap_or_default()
        };
        assert!(
            told("/srv", Errno::ISDIR)
                .starts_with("/srv is a folder in the image, but the secret is a single file")
        );
        assert!(
            told("/srv/key", Errno::NOTDIR)
                .starts_with("/srv/key is a file in the mount at /srv/, but the tmpfs is")
        );
        assert_eq!(told("/srv", Errno::NOMEM) + &told("/etc/hosts", Errno::ISDIR), "");
    }
}
