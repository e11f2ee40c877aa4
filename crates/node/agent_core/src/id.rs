//! The identifier of a container attempt, which the core, the runtime and file names share.

use std::{fmt, str::FromStr};

use model::{Name, ReplicaId};

/// One attempt to run a container of a replica. Each restart is a new attempt, so that late events of an old process
/// cannot be mistaken for events of the new one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerId {
    pub replica: ReplicaId,
    pub container: Name,
    /// Counted from 1. Never reused.
    pub attempt: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not the id of a wharf container: expected <replica>.<container>.<attempt>")]
pub struct ContainerIdError(pub String);

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.replica, self.container, self.attempt)
    }
}

impl fmt::Debug for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ContainerId {
    type Err = ContainerIdError;

    fn from_str(text: &str) -> Result<ContainerId, ContainerIdError> {
        let parts: Vec<&str> = text.split('.').collect();
        let parsed = match parts[..] {
            [replica, container, attempt] => {
                let numbers = replica.parse().ok().zip(attempt.parse().ok());
                numbers.zip(container.parse().ok())
            }
            _ => None,
        };
        match parsed {
            Some(((replica, attempt), container)) => Ok(ContainerId { replica, container, attempt }),
            None => Err(ContainerIdError(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_its_own_text_form() {
        let id = ContainerId { replica: ReplicaId(7), container: Name::new("main").unwrap(), attempt: 3 };
        assert_eq!(id.to_string(), "0000000000007.main.3");
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in
            ["", "main.3", "0000000000007.main", "0000000000007.main.x", "0000000000007.Main.3", "a.b.c.d"]
        {
            assert!(bad.parse::<ContainerId>().is_err(), "{bad}");
        }
    }
}
