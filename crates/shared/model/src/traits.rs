//! The only definitions of a server and a worker. Nodes add one observation, [`crate::Observed::listens`].

use crate::{ReplicaTemplate, ServiceSpec};

/// The signs in the files of a project that a program answers requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traits {
    /// It declares a port, or has a route.
    pub has_port: bool,
    pub has_check: bool,
    /// Another service depends on it.
    pub has_dependents: bool,
}

impl Traits {
    /// Whether anything may send requests to the program. Otherwise it is a worker.
    pub fn has_callers(self) -> bool {
        self.has_port || self.has_dependents
    }

    /// Whether the program is a server, so that it must not end. Others, such as migrations, may end at any time.
    pub fn must_stay_up(self) -> bool {
        self.has_port || self.has_check
    }
}

impl ReplicaTemplate {
    /// A template knows neither routes nor dependents.
    pub fn traits(&self) -> Traits {
        let has_check = self.main.health.readiness.is_some();
        Traits { has_port: !self.ports.is_empty(), has_check, has_dependents: false }
    }
}

impl ServiceSpec {
    /// A spec knows no dependents.
    pub fn traits(&self) -> Traits {
        let own = self.template.traits();
        Traits { has_port: own.has_port || !self.routes.is_empty(), ..own }
    }

    pub fn has_served_route(&self) -> bool {
        self.routes.iter().any(|route| route.is_served())
    }
}
