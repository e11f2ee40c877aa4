//! The addresses of a server and of its cluster: the file `host.json` in its data folder.
//!
//! `wharf cluster init` and `wharf join` write the file. Administrators may edit `listen`, `advertise` and `contacts`,
//! and restart the server (`deploy/reference/hosts.md`).

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use cli::{Failure, OrFail as _};
use model::{HostRole, Millis, Name};
use serde::{Deserialize, Serialize};
use server::cluster::local_member::{MemberConfig, StartMode};
use trust::folder::IdentityFolder;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Membership {
    pub name: String,
    pub listen: SocketAddr,
    /// Host and port at which other hosts reach the server.
    pub advertise: String,
    /// Whether the server created the cluster, as opposed to joining it.
    pub founded: bool,
    /// The addresses of other servers when this one joined, by member ID. The server announces its own address to them
    /// as well as to the members in the replicated state. If none of those exists any more, one current address here is
    /// enough to reconnect it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub contacts: BTreeMap<String, String>,
}

pub const FILE: &str = "host.json";

/// Returns the folder with the key and certificate of a server or agent.
pub fn trust_dir(data: &Path) -> PathBuf {
    agent::Config::trust_dir(data)
}

impl Membership {
    /// Writes the file. It is durable when this returns.
    pub fn write(&self, data: &Path) -> Result<(), Failure> {
        let path = data.join(FILE);
        let write = || -> io::Result<()> {
            fs::create_dir_all(data)?;
            let text = serde_json::to_string_pretty(self)?;
            durable_file::replace(&path, text + "\n")
        };
        write().or_cannot("write", &path)
    }

    /// Returns `None` for a cluster that consists of this host only. If the file is missing although the server has a
    /// certificate, it belongs to a larger cluster and would be unreachable: that is an error.
    pub fn read(data: &Path) -> Result<Option<Membership>, Failure> {
        let path = data.join(FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && has_server_certificate(data)? => {
                let failure = Failure::new(format!("{} is missing", path.display())).because(format!(
                    "the certificate in {} belongs to a member of a cluster, whose addresses are in that file",
                    trust_dir(data).display()
                ));
                return Err(failure.help(
                    "restore the file, or create it with the values of `wharf cluster members` on another \
                     server: {\"name\": \"NAME\", \"listen\": \"0.0.0.0:PORT\", \"advertise\": \
                     \"HOST:PORT\", \"founded\": false}",
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.or_cannot("read", &path)?,
        };
        let read = serde_json::from_str(&text);
        read.map(Some).or_fail(format!("{} is damaged", path.display()))
    }

    pub fn remote(self, data: &Path, certificate_lifetime: Millis) -> Result<MemberConfig, Failure> {
        let damaged =
            |error: String| Failure::new(format!("{} is damaged", data.join(FILE).display())).because(error);
        let contacts = self.contacts.into_iter().map(|(id, address)| {
            let id: model::MemberId = id.parse().map_err(|error| format!("contact {id:?}: {error}"))?;
            Ok((id.0, address))
        });
        Ok(MemberConfig {
            name: Name::new(&self.name).map_err(|error| damaged(error.to_string()))?,
            listen: self.listen,
            advertise: self.advertise,
            also_known_as: Vec::new(),
            identity: trust_dir(data),
            certificate_lifetime,
            start_mode: if self.founded { StartMode::Bootstrap } else { StartMode::Join },
            contacts: contacts.collect::<Result<_, String>>().map_err(damaged)?,
        })
    }
}

fn has_server_certificate(data: &Path) -> Result<bool, Failure> {
    let path = trust_dir(data);
    if !path.exists() {
        return Ok(false);
    }
    let stored = IdentityFolder::open(&path).and_then(|folder| folder.load()).or_cannot("read", &path)?;
    Ok(stored.is_some_and(|stored| stored.credentials.identity().role == HostRole::Server))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_an_error_if_the_server_has_a_certificate() {
        let dir = tempfile::tempdir().expect("a folder");
        let now = model::Timestamp(1_700_000_000_000);
        server::cluster::bootstrap::create_cluster(dir.path(), &trust_dir(dir.path()), None, now)
            .expect("it is founded");
        let said = Membership::read(dir.path()).expect_err("where it listens is not known").render();
        assert!(said.contains("host.json is missing") && said.contains("\"advertise\""), "{said}");
    }

    #[test]
    fn reads_a_written_file_and_refuses_a_damaged_one() {
        let dir = tempfile::tempdir().expect("a folder");
        assert!(Membership::read(dir.path()).expect("no file is fine").is_none());
        let written = Membership {
            name: "server-2".into(),
            listen: "0.0.0.0:7400".parse().expect("an address"),
            advertise: "10.0.0.2:7400".into(),
            founded: false,
            contacts: BTreeMap::from([(model::MemberId(5).to_string(), "10.0.0.1:7400".into())]),
        };
        written.write(dir.path()).expect("it is written");
        let read = Membership::read(dir.path()).expect("it is read").expect("it is there");
        let remote = read.remote(dir.path(), Millis(1)).expect("it is sound");
        assert_eq!(remote.contacts, BTreeMap::from([(5, "10.0.0.1:7400".to_owned())]));
        assert_eq!(remote.start_mode, StartMode::Join);
        fs::write(dir.path().join(FILE), "{\"name\": 5}").expect("it is written");
        assert!(
            Membership::read(dir.path()).expect_err("a number is no name").render().contains("host.json")
        );
    }
}
