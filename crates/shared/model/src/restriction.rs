//! The rules that nodes enforce for the replicas of a restricted namespace.
//!
//! The rule for link-local addresses binds all of them. A node refuses to start a replica only because of something
//! that the role `ci` could have written: a revision, or a link in a writable folder.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use crate::{FolderGrant, Name, RevisionNumber};

/// The rules for one replica. Unlike its template, they can change while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restriction {
    /// Whether the replica can reach link-local addresses.
    pub allows_link_local: bool,
    /// Whether the role `ci` may get the user ids of the host although no field of the template asks for them.
    pub allows_host_users: bool,
    /// The granted folders and devices, also earlier ones, that contain paths of the replica. Devices are read-only.
    pub folders: BTreeSet<FolderGrant>,
    /// Whether the role `ci` has deployed this revision of the service or an earlier one, from which it may derive.
    pub is_of_ci: bool,
    /// In a drill, the only addresses to which the replica can connect.
    pub only_reaches: Option<crate::Subnet>,
}

impl Restriction {
    /// Whether a node may have to refuse the start of the replica.
    pub fn can_refuse(&self) -> bool {
        self.is_of_ci || self.confining().next().is_some()
    }

    /// Returns the folders out of which links must not lead.
    pub fn confining(&self) -> impl Iterator<Item = &Path> {
        let binding = self.folders.iter().filter(|folder| self.is_of_ci || !folder.read_only);
        binding.map(|folder| Path::new(&folder.path))
    }

    /// Splits a path of the host at each of the folders that contain it. The first part is absolute, and each further
    /// one has to stay beneath the previous. `None` if the path is not below any folder.
    pub fn split<'a>(&'a self, path: &'a Path) -> Option<(&'a Path, Vec<&'a Path>)> {
        // Nothing leads out of the root directory.
        let folders = self.confining().filter(|folder| folder.parent().is_some());
        let mut stops: Vec<&Path> = folders.filter(|folder| path.starts_with(folder)).collect();
        stops.sort_by_key(|folder| folder.components().count());
        stops.push(path);
        stops.dedup();
        let parts: Vec<&Path> =
            stops.windows(2).filter_map(|pair| pair[1].strip_prefix(pair[0]).ok()).collect();
        (!parts.is_empty()).then(|| (stops[0], parts))
    }
}

/// The stored record of a namespace in which the role `ci` could act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestrictedNamespace {
    pub name: Name,
    /// Folders whose grants were withdrawn. They may still contain links that the role `ci` has made.
    pub former_folders: BTreeSet<FolderGrant>,
    /// The first revision of each existing service that the role `ci` has deployed.
    pub first_revisions: BTreeMap<Name, RevisionNumber>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_paths_at_all_folders_that_contain_them() {
        let folders = ["/", "/srv/shop", "/srv/shop/a/b/", "/dev/dri"]
            .map(|path| FolderGrant { path: path.to_owned(), read_only: path != "/srv/shop" });
        let of_deployer = Restriction { folders: folders.into(), ..Restriction::default() };
        assert_eq!(Vec::from_iter(of_deployer.confining()), [Path::new("/srv/shop")]);
        let restriction = Restriction { is_of_ci: true, ..of_deployer };
        let split = |path: &str| restriction.split(Path::new(path)).map(|parts| format!("{parts:?}"));
        assert_eq!(split("/srv/shop/a").unwrap(), r#"("/srv/shop", ["a"])"#);
        assert_eq!(split("/srv//shop/a/b").unwrap(), r#"("/srv/shop", ["a/b"])"#);
        assert_eq!(split("/srv/shop/a/b/c").unwrap(), r#"("/srv/shop", ["a/b", "c"])"#);
        assert_eq!(split("/srv/shop/../x").unwrap(), r#"("/srv/shop", ["../x"])"#);
        assert_eq!(["/srv/shop/", "/srv/shop2/a", "/etc"].map(split), [None, None, None]);
    }
}
