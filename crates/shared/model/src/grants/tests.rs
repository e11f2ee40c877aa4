use proptest::prelude::*;

use super::*;

fn folder(path: &str, read_only: bool) -> FolderGrant {
    FolderGrant { path: path.to_owned(), read_only }
}

fn mount(path: &str, read_only: bool, create: bool) -> FolderUse {
    FolderUse { path: path.to_owned(), read_only, create }
}

#[test]
fn folders_are_compared_by_their_components() {
    for (granted, path, is_covered) in [
        ("/srv/shop", "/srv/shop", true),
        ("/srv/shop/", "//srv/./shop//images/", true),
        ("/", "/etc", true),
        ("/srv/shop", "/srv/shop2", false),
        ("/srv/shop", "/srv", false),
        ("/srv/shop", "/srv/shop/../bank", false),
        ("/srv/shop", "/srv/shop/link/../images", false),
        ("/srv/shop", "srv/shop", false),
        ("", "/etc", false),
        ("nas:/export", "nas:/export/", true),
        ("nas:/export", "nas2:/export", false),
        ("/", "nas:/export", false),
    ] {
        assert_eq!(folder(granted, false).covers(&mount(path, false, true)), is_covered, "{granted} {path}");
    }
}

#[test]
fn a_read_only_grant_allows_no_change_in_its_folder() {
    let granted = folder("/srv/shop", true);
    assert!(granted.covers(&mount("/srv/shop/images", true, false)));
    assert!(granted.covers(&mount("/srv/shop", true, true)));
    assert!(!granted.covers(&mount("/srv/shop/images", true, true)));
    assert!(!granted.covers(&mount("/srv/shop", false, false)));
}

#[test]
fn a_grant_covers_only_its_own_devices_ports_and_nodes() {
    let device = |name: &str| Grant::Device(name.to_owned());
    let nodes = |purpose: &str| Grant::ReservedNodes(purpose.to_owned());
    let grants =
        Grants::from_iter([device("/dev/dri"), device("a.test/gpu=0"), Grant::Ports(25..=26), nodes("gpu")]);
    assert!(grants.covers(&device("/dev/dri/card0")));
    for other in [device("/dev"), device("a.test/gpu=all"), Grant::Ports(25..=27), nodes("*"), Grant::HostPid]
    {
        assert!(!grants.covers(&other), "{other:?}");
        assert!(Grants::from_iter([Grant::Privileged]).covers(&other), "{other:?}");
    }
    let nfs = |path: &str| Grant::Nfs(mount(path, false, false));
    assert!(Grants::from_iter([nfs("nas:/shop")]).covers(&nfs("nas:/shop/")));
    assert!(!Grants::from_iter([nfs("nas:/shop")]).covers(&nfs("nas:/shop/link")));
    assert!(Grants::from_iter([nodes("*")]).covers(&nodes("gpu")));
}

proptest! {
    #[test]
    fn the_suggested_grants_cover_all_mounts(mounts in prop::collection::vec(("(/[ab]){1,3}", any::<(bool, bool)>()), 1..6)) {
        let needed = mounts.iter().map(|(path, (read_only, create))| Grant::HostPath(mount(path, *read_only, *create)));
        let grants: Grants = needed.clone().collect();
        prop_assert!(needed.clone().all(|grant| grants.covers(&grant)));
    }
}
