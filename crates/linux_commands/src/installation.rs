//! The installed program and its units, at the places of the packages in `deploy/releasing`.
//!
//! An upgrade keeps each file as a hard link `NAME.previous`, so that going back works on a full disk.

use std::{
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use cli::{Failure, OrFail as _};

macro_rules! packaged {
    ($name:literal) => {
        include_str!(concat!("../../../deploy/releasing/", $name))
    };
}

fn is_from_deb() -> bool {
    Path::new("/usr/lib/systemd/system/wharf-agent.service").exists()
}

/// Returns both units, and the program.
fn files() -> [PathBuf; 3] {
    let prefix = Path::new(if is_from_deb() { "/usr" } else { "/usr/local" });
    ["lib/systemd/system/wharf-server.service", "lib/systemd/system/wharf-agent.service", "bin/wharf"]
        .map(|it| prefix.join(it))
}

pub fn program() -> PathBuf {
    files()[2].clone()
}

pub fn install(new: &Path) -> Result<(), Failure> {
    let [server, agent, program] = files();
    write(&program, &fs::read(new).or_cannot("read", new)?, 0o755).or_cannot("write", &program)?;
    let units = [(server, packaged!("wharf-server.service")), (agent, packaged!("wharf-agent.service"))];
    let settings = [
        ("/etc/default/wharf-server".into(), packaged!("wharf-server.env")),
        ("/etc/default/wharf-agent".into(), packaged!("wharf-agent.env")),
    ];
    for (path, text) in settings.into_iter().filter(|(path, _): &(PathBuf, _)| !path.exists()).chain(units) {
        write(&path, text.replace("/usr/bin/wharf", &program.to_string_lossy()).as_bytes(), 0o644)
            .or_cannot("write", &path)?;
    }
    Ok(())
}

/// Replaces a file atomically, unless it has this content.
fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let draft = path.with_added_extension("new");
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mut file = File::create(&draft)?;
    file.write_all(content).and_then(|()| file.sync_all()).inspect_err(|_| drop(fs::remove_file(&draft)))?;
    file.set_permissions(Permissions::from_mode(mode))?;
    drop(file);
    fs::rename(draft, path).and_then(|()| durable_file::sync_folder_of(path))
}

fn previous(path: &Path) -> PathBuf {
    path.with_added_extension("previous")
}

fn level_file() -> PathBuf {
    program().with_added_extension("level")
}

/// Returns the feature level of the cluster when the previous files were kept.
pub fn previous_level() -> Option<u32> {
    fs::read_to_string(level_file()).ok()?.parse().ok()
}

pub fn keep_previous(level: u32) -> Result<(), Failure> {
    if previous_level() == Some(level) {
        return Ok(());
    }
    // A program from another level may not read the present data.
    forget_previous()?;
    let mut present = files().into_iter().filter(|path| path.exists());
    present.try_for_each(|path| fs::hard_link(&path, previous(&path)).or_cannot("keep", &path))?;
    durable_file::replace(&level_file(), level.to_string()).or_cannot("write", &level_file())
}

pub fn restore_previous() -> Result<(), Failure> {
    for path in files().iter().filter(|path| previous(path).exists()) {
        fs::rename(previous(path), path)
            .and_then(|()| durable_file::sync_folder_of(path))
            .or_cannot("restore", path)?;
    }
    // rename(2) leaves both names of an unchanged file.
    forget_previous()
}

pub fn forget_previous() -> Result<(), Failure> {
    let mut all = [level_file()].into_iter().chain(files().map(|path| previous(&path)));
    all.try_for_each(|path| durable_file::remove_if_there(&path).or_cannot("remove", &path))
}

/// Stops the daemons and all containers, and removes the program. The data stays.
pub fn remove() -> Result<(), Failure> {
    forget_previous()?;
    let removed = match is_from_deb() {
        true => Command::new("dpkg").args(["--remove", "wharf"]).output(),
        false => Command::new("sh").args(["-c", packaged!("install"), "install", "--remove"]).output(),
    };
    let output = removed.or_fail("cannot uninstall wharf")?;
    cli::report(&String::from_utf8_lossy(&[output.stderr, output.stdout].concat()));
    remove_ssh_keys();
    if output.status.success() { Ok(()) } else { Err(Failure::new("cannot uninstall wharf")) }
}

/// Removes the keys of colleagues, which a stopped server no longer maintains.
pub fn remove_ssh_keys() {
    if let Err(error) = server::access::ssh_keys::remove_all(Path::new("/var/lib/wharf/server")) {
        cli::report(&format!("warning: the SSH keys of access tokens stay in authorized_keys: {error}\n"));
    }
}
