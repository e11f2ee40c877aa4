//! The owners and modes of mounts.

use deploy_planner::owners::{Use, give, is_closed, keep};
use model::{FileAccess, Mount, MountedValues, TextTemplate};

/// A folder with a subfolder, a script, and a file with this mode.
fn checkout(owner: &str, umask: u16, mode: u16) -> Mount {
    let owner = Some(owner.to_owned());
    let open = FileAccess { owner: owner.clone(), mode: 0o777 & !umask };
    let listed = if umask == 0o022 { &["bin/run"][..] } else { &[".", "bin", "bin/run"] };
    Mount::Values {
        target: "/site".to_owned(),
        source: MountedValues::Template(TextTemplate(Vec::new())),
        access: listed.iter().map(|path| (path.to_string(), open.clone())).collect(),
        mode: Some(mode & !umask),
        executable: Default::default(),
        owner,
    }
}

fn kept(mut new: Mount, deployed: &Mount) -> Mount {
    keep(&mut new, deployed, &["page", "bin/run"].map(|path| (path.to_owned(), "x".into())).into());
    new
}

#[test]
fn owners_and_umask_are_no_change_but_closing_a_file_is() {
    let (mac, runner) = (checkout("501:20", 0o022, 0o666), checkout("1001:1001", 0o002, 0o666));
    assert_eq!(kept(runner.clone(), &mac), mac);
    assert_eq!(kept(mac.clone(), &runner), runner);
    let Mount::Values { access, .. } = kept(checkout("0:0", 0o022, 0o600), &mac) else { unreachable!() };
    assert_eq!(access["page"], FileAccess { owner: Some("501:20".to_owned()), mode: 0o600 });
}

#[test]
fn a_mount_is_closed_to_other_users_until_they_get_it() {
    for (mode, user, usage, expected) in [
        (0o644, "70", Use::Reads, false),
        (0o644, "70", Use::Writes, true),
        (0o644, "501", Use::Writes, false),
        (0o640, "70:20", Use::Reads, false),
        (0o640, "www", Use::Reads, true),
    ] {
        let mut mount = checkout("501:20", 0o022, mode);
        assert_eq!(is_closed(&mount, Some(user), usage), expected, "{mode:o} {user} {usage:?}");
        give(&mut mount);
        assert!(!is_closed(&mount, Some(user), usage));
    }
}
