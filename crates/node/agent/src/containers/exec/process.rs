//! Builds the OCI process of a command from the container's own process.

use agent_core::{ActionError, ContainerId};
use error_chain::chain;
use image::User;
use oci_spec::runtime::{Process, UserBuilder};

use super::Command;
use crate::{
    fault::classify,
    host::{Host, runtime_id},
};

/// The maximum size of `/etc/passwd` and `/etc/group`.
const MAX_BYTES: u64 = 1 << 20;

pub(super) fn compile(
    host: &Host,
    id: &ContainerId,
    command: Command,
) -> Result<(runtime::ContainerId, Process), ActionError> {
    let rid = runtime_id(id).map_err(|error| classify(&error))?;
    // The missing data is a problem of this agent, not of the container.
    let unknown = || ActionError::of_node(format!("the specs of replica {} are not loaded", id.replica));
    let sandbox = host.sandbox(id.replica).ok_or_else(unknown)?;
    let startable = sandbox.container(&id.container).map_err(ActionError::of_replica)?;
    let mut process = startable.spec.process().clone().ok_or_else(unknown)?;
    let Command { argv, has_values: _, settings, term } = command;
    process.set_args(Some(argv));
    // A command has a terminal only if its client asks for one.
    process.set_terminal(None);
    let mut env = process.env().clone().unwrap_or_default();
    if let Some(user) = settings.user {
        let user = resolve(host, &rid, &user)?.with_groups(&startable.groups);
        // A different value was set by the manifest or the image, and remains.
        let home = format!("HOME={}", startable.home);
        env.iter_mut()
            .filter(|entry| **entry == home)
            .for_each(|entry| *entry = format!("HOME={}", user.home));
        change_user(&mut process, &user)?;
    }
    if let Some(term) = term.filter(|_| !env.iter().any(|entry| entry.starts_with("TERM="))) {
        env.push(format!("TERM={term}"));
    }
    settings.env.into_iter().for_each(|entry| set(&mut env, entry));
    process.set_env(Some(env));
    if let Some(directory) = settings.working_dir {
        process.set_cwd(directory.into());
    }
    Ok((rid, process))
}

/// Resolves a user with the files in the running container, which may have more users than the image.
fn resolve(host: &Host, id: &runtime::ContainerId, user: &str) -> Result<User, ActionError> {
    let read = |path: &str| {
        let bytes = host.runtime.read_file(id, path, MAX_BYTES).map_err(|error| classify(&error))?;
        Ok::<_, ActionError>(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
    };
    User::resolve(user, &read("/etc/passwd")?, &read("/etc/group")?)
        .map_err(|error| ActionError::of_replica(chain(&error)))
}

/// Changes the user. The runtime then grants the capabilities that this user may have in the container.
fn change_user(process: &mut Process, user: &User) -> Result<(), ActionError> {
    let user = UserBuilder::default().uid(user.uid).gid(user.gid).additional_gids(user.groups()).build();
    process.set_user(user.map_err(|error| ActionError::of_node(chain(&error)))?);
    process.set_capabilities(None);
    Ok(())
}

/// Adds an environment variable, or replaces the one with the same name.
fn set(env: &mut Vec<String>, entry: String) {
    let name = entry.split_once('=').map_or(entry.as_str(), |(name, _)| name);
    let has_name = |known: &String| known.split_once('=').is_some_and(|(known, _)| known == name);
    match env.iter().position(has_name) {
        Some(index) => env[index] = entry,
        None => env.push(entry),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_variables_of_the_same_name() {
        let mut env = vec!["A=1".to_owned(), "AB=2".to_owned()];
        for entry in ["A=3", "B=", "AB=x=y"] {
            set(&mut env, entry.to_owned());
        }
        assert_eq!(env, ["A=3", "AB=x=y", "B="]);
    }
}
