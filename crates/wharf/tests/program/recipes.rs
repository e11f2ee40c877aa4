//! The scripts of the CI recipes in `deploy/ci`, with a real Git repository and with stand-ins for Docker and wharf.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

const GITHUB: &str = include_str!("../../../../deploy/ci/github.yml");
const GITLAB: &str = include_str!("../../../../deploy/ci/gitlab.yml");

#[test]
fn recipes_deploy_or_fail_and_never_replace_a_newer_commit() {
    let folder = tempfile::tempdir().expect("a folder");
    for program in ["docker", "wharf"] {
        let path = folder.path().join(program);
        fs::write(&path, "#!/bin/sh\ncat revisions\necho \"$*\"\n").expect("a script");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a script");
    }
    let path = format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap_or_default());
    let run = |script: &str, commit: &str, branch: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(folder.path()).env_clear().env("PATH", &path);
        shell.envs([("GITHUB_SHA", commit), ("CI_COMMIT_SHA", commit), ("CI_REPOSITORY_URL", ".")]);
        shell.envs([("GITHUB_REF_NAME", branch), ("CI_COMMIT_BRANCH", branch), ("WHARF_NAMESPACE", "shop")]);
        crate::ended(shell.output().expect("a shell"))
    };
    let commit =
        "git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -m a; git rev-parse HEAD";
    let made = run(&format!("git init -q -b main; git remote add origin .; {commit}; {commit}"), "", "");
    let (old, new) = made.stdout.trim().split_once('\n').unwrap_or_else(|| panic!("{made:#?}"));

    for recipe in [GITHUB, GITLAB] {
        let (_, script) = recipe.rsplit_once(" |\n").expect("a script at the end");
        for (commit, branch, deployed, deploys) in [
            (new, "main", old, true),
            (new, "main", new, true),
            (old, "main", "", true),
            (old, "main", new, false),
            (new, "missing", old, false),
        ] {
            fs::write(folder.path().join("revisions"), deployed).expect("a file");
            let ended = run(script, commit, branch);
            let apply = format!("apply --wait --file service.yaml --set VERSION={commit}\n");
            assert_eq!([ended.code == 0, ended.stdout.ends_with(&apply)], [deploys; 2], "{ended:#?}");
        }
    }
}
