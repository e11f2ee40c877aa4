//! The objects that users declare, of all kinds: their keys and their declarations.
//!
//! Manifests, requests and plans are lists of these enums, so that applying, comparing and deleting objects is written
//! once. A new kind starts here, and the compiler then reports each place that has to handle it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    AllowRule, Digest, FeatureLevel, FolderSurvey, HostName, Name, RevisionNumber, ServiceKey, ServiceSpec,
    ValueSetKey, ValueSetKind, Values, Version,
};

/// Defines [`Kind`] together with the list of its variants, which therefore cannot miss one.
macro_rules! kinds {
    ($($kind:ident),*) => {
        /// The `kind` of a manifest.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $($kind),*
        }

        impl Kind {
            pub const ALL: &[Kind] = &[$(Kind::$kind),*];

            /// Returns the name in manifests, such as `Service`.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Kind::$kind => stringify!($kind)),*
                }
            }
        }
    };
}
kinds!(Service, Job, Config, Secret, Namespace);

impl Kind {
    /// Returns the position in an apply. Objects are applied after those that they can use, and deleted before them.
    pub fn stage(self) -> u8 {
        match self {
            Kind::Namespace => 0,
            Kind::Config | Kind::Secret => 1,
            Kind::Service | Kind::Job => 2,
        }
    }
}

/// The unique name of an object in the cluster. It is shown with its kind: `service shop/web`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKey {
    /// A service or a job: they share their names.
    Service(ServiceKey),
    ValueSet(ValueSetKey),
    Namespace(Name),
}

impl ObjectKey {
    pub fn kind(&self) -> Kind {
        match self {
            ObjectKey::Service(_) => Kind::Service,
            ObjectKey::ValueSet(ValueSetKey { kind: ValueSetKind::Config, .. }) => Kind::Config,
            ObjectKey::ValueSet(ValueSetKey { kind: ValueSetKind::Secret, .. }) => Kind::Secret,
            ObjectKey::Namespace(_) => Kind::Namespace,
        }
    }

    /// Returns the namespace that contains the object, or that it declares.
    pub fn namespace(&self) -> &Name {
        match self {
            ObjectKey::Service(key) => &key.namespace,
            ObjectKey::ValueSet(key) => &key.namespace,
            ObjectKey::Namespace(name) => name,
        }
    }

    /// Returns the name as in `shop/web`, without the kind.
    pub fn qualified_name(&self) -> String {
        match self {
            ObjectKey::Service(key) => key.to_string(),
            ObjectKey::ValueSet(key) => key.qualified_name(),
            ObjectKey::Namespace(name) => name.to_string(),
        }
    }

    pub fn as_service(&self) -> Option<&ServiceKey> {
        if let ObjectKey::Service(key) = self { Some(key) } else { None }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind().as_str().to_lowercase(), self.qualified_name())
    }
}

/// An object as a user declares it, in a manifest or in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declaration {
    Service(ServiceDeclaration),
    ValueSet(ValueSetDeclaration),
    Namespace(NamespaceDeclaration),
}

impl Declaration {
    /// Returns the kind of its manifest. Unlike [`ObjectKey::kind`], this tells jobs from services.
    pub fn kind(&self) -> Kind {
        if self.as_service().is_some_and(|service| service.spec.is_job()) {
            Kind::Job
        } else {
            self.key().kind()
        }
    }

    pub fn key(&self) -> ObjectKey {
        match self {
            Declaration::Service(service) => ObjectKey::Service(service.key.clone()),
            Declaration::ValueSet(set) => ObjectKey::ValueSet(set.key.clone()),
            Declaration::Namespace(namespace) => ObjectKey::Namespace(namespace.name.clone()),
        }
    }

    pub fn as_service(&self) -> Option<&ServiceDeclaration> {
        if let Declaration::Service(service) = self { Some(service) } else { None }
    }

    pub fn as_service_mut(&mut self) -> Option<&mut ServiceDeclaration> {
        if let Declaration::Service(service) = self { Some(service) } else { None }
    }
}

/// The answers of nodes that an apply needs. Servers add them; clients do not send them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// `None`: the facts are assumed to be those of the present image.
    pub images: BTreeMap<Digest, Option<ImageFacts>>,
    /// The pinned host paths that have no node yet.
    pub folders: BTreeMap<String, FolderSurvey>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageFacts {
    /// The paths of `VOLUME`.
    pub volumes: Vec<String>,
    /// The lowest TCP port of `EXPOSE`.
    pub port: Option<u16>,
    /// Whether its `USER` is another one than root.
    pub has_user: bool,
}

/// A declared service. Its images may lack digests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceDeclaration {
    pub key: ServiceKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub spec: ServiceSpec,
    /// Keeps the number of replicas of an existing service; `spec.replicas` then applies to a new one only.
    pub keep_replicas: bool,
    /// See [`crate::Author::commit`].
    pub commit: Option<String>,
    /// Set if `spec` is a changed copy of the one that runs, and not a manifest.
    pub amendment: Option<Amendment>,
    /// Digests from registries, by image name, for images that the cluster does not have. Only servers add them.
    pub registry: BTreeMap<String, Digest>,
    pub facts: NodeFacts,
    /// The digests of built images, by their names. Another job can move a tag between a push and its apply.
    pub built: BTreeMap<String, Digest>,
    /// The version that the service must have, for compare-and-set.
    pub expects: Option<Version>,
    /// A revision that is replaced even if the template is unchanged. Naming it makes the request idempotent.
    pub replaces: Option<RevisionNumber>,
    /// Whether a new revision stops the service, and a stopped service stays so.
    pub stays_stopped: bool,
    /// The node for its pinned host paths that have none yet. Exclusive ones require it, and empty ones prefer it.
    pub folder_node: Option<Name>,
    /// The services of its namespace that are pruned after the apply. They give up the routes that this one declares.
    pub succeeds: Vec<Name>,
    /// Those of its request. Only servers add them.
    pub downgrades: crate::Downgrades,
    /// The feature level of the client. If it has read the service and sends it back, all newer fields are missing.
    pub client_level: FeatureLevel,
}

impl ServiceDeclaration {
    /// Returns a declaration without labels, annotations and conditions.
    pub fn new(key: ServiceKey, spec: ServiceSpec) -> ServiceDeclaration {
        let (labels, annotations, registry) = Default::default();
        let (keep_replicas, amendment, expects) = (false, None, None);
        let client_level = FeatureLevel::NEWEST;
        ServiceDeclaration {
            key,
            labels,
            annotations,
            spec,
            keep_replicas,
            amendment,
            registry,
            expects,
            facts: NodeFacts::default(),
            built: BTreeMap::new(),
            client_level,
            commit: None,
            replaces: None,
            stays_stopped: false,
            folder_node: None,
            succeeds: Vec::new(),
            downgrades: Default::default(),
        }
    }

    /// Whether the client has read the service, and sends a changed copy.
    pub fn is_copy(&self) -> bool {
        self.amendment.is_some() || self.expects.is_some_and(|version| version != Version::default())
    }
}

/// A change of single fields. The images, configs and secrets that the service already uses keep their digests and
/// values, because newer ones may be the reason why the service was rolled back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Amendment {
    /// References that are resolved again in any case.
    pub new_images: BTreeSet<String>,
}

/// A declared config or secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueSetDeclaration {
    pub key: ValueSetKey,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// `None` if the set keeps its values.
    pub values: Option<Values>,
    /// Keeps the labels, the annotations and the values with other keys.
    pub merge: bool,
}

/// The declared settings of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceDeclaration {
    pub name: Name,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The rules for services without rules of their own.
    pub allow_from: Option<Vec<AllowRule>>,
    /// See [`crate::Namespace::domains`].
    pub domains: Option<Vec<HostName>>,
    pub allowance: crate::Allowance,
}
