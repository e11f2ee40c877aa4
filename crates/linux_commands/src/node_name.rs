//! The name of the node on this host: `--name`, or else the name that `wharf join --name` has stored, or else the host
//! name.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use cli::{Failure, OrFail as _, host_name};
use model::Name;

fn path(data: &Path) -> PathBuf {
    data.join("name")
}

/// Returns the name for the agent with this data folder. `given` is the value of `--name`.
pub fn choose(data: &Path, given: Option<&str>) -> Result<Name, Failure> {
    if let Some(name) = given {
        return Name::new(name).or_fail(format!("--name {name:?} is not a valid node name"));
    }
    let path = path(data);
    let name = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => host_name(),
        read => read.or_cannot("read", &path)?,
    };
    Name::new(name.trim()).or_fail(format!("{} does not contain a valid node name", path.display()))
}

/// Stores the name for later starts of the agent. It is durable when this returns.
pub fn store(data: &Path, name: &Name) -> Result<(), Failure> {
    let path = path(data);
    durable_file::replace(&path, format!("{name}\n")).or_cannot("write", &path)
}
