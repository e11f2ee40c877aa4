//! Adds the commit to the version.

use std::{path::Path, process::Command};

fn main() {
    let commit = git(&["log", "-1", "--abbrev=8", "--no-show-signature", "--format=+%h"]).unwrap_or_default();
    println!("cargo::rustc-env=WHARF_VERSION={}{commit}", env!("CARGO_PKG_VERSION"));
    let moves = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|path| Path::new(path).exists());
    println!("cargo::rerun-if-changed={}", moves.as_deref().unwrap_or("build.rs"));
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
