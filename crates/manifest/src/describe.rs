//! The fields of a manifest, each described exactly once.
//!
//! Manifests are written with the fields in this order. The base value of a record contains the defaults, which the
//! schema shows and the short form omits.

pub(crate) mod allow_from;
pub(crate) mod container;
pub(crate) mod mount;
pub(crate) mod namespace;
mod nfs;
pub(crate) mod placement;
pub(crate) mod probe;
pub(crate) mod template;
pub(crate) mod value;
pub(crate) mod value_set;

use std::{collections::BTreeMap, sync::LazyLock};

use model::{ImagePolicy, Kind, Name, ServiceSpec, SessionAffinity, ValueSetKind, node::is_label_name};
use serde_json::Value as Json;

use crate::leaf::word::{LABEL_NAME_PATTERN, LABEL_VALUE, NAME};
use crate::leaf::{BOOLEAN, Int, Leaf, OneOf, TEXT};
use crate::manual::Manual;
use crate::shape::record::{Fields, Lens, Record, lens};
use crate::shape::{Defs, List, Shape, Table, Via};
use crate::update::{self, WrittenPolicy};

/// A document of the kind `Service`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Document {
    api_version: ApiVersion,
    kind: Kind,
    pub(crate) metadata: Metadata,
    pub(crate) spec: ServiceSpec,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ApiVersion {
    V1,
}

pub(crate) const API_VERSION: &str = "wharf/v1";

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Metadata {
    pub(crate) name: Name,
    pub(crate) namespace: Name,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
}

/// Converts a name in the source code of this crate, which must be valid.
pub(crate) fn known_name(name: &'static str) -> Name {
    Name::new(name).unwrap_or_else(|error| panic!("{name:?} in the source of this crate: {error}"))
}

/// Returns the namespace of services without an explicit one.
pub(crate) fn default_namespace() -> Name {
    known_name("default")
}

/// Returns a placeholder for missing or invalid names. Values that contain it are never returned to callers.
pub(crate) fn no_name() -> Name {
    known_name("unnamed")
}

impl Document {
    pub(crate) fn new(metadata: Metadata, spec: ServiceSpec) -> Document {
        Document { api_version: ApiVersion::V1, kind: Kind::Service, metadata, spec }
    }
}

impl Metadata {
    fn base() -> Metadata {
        let (labels, annotations) = (BTreeMap::new(), BTreeMap::new());
        Metadata { name: no_name(), namespace: default_namespace(), labels, annotations }
    }
}

/// The description of a document, whatever the type of its values.
pub(crate) trait Described {
    fn add_schema(&self, defs: &mut Defs) -> Json;
    fn add_sections(&self, manual: &mut Manual);
}

impl<S: Shape> Described for S {
    fn add_schema(&self, defs: &mut Defs) -> Json {
        self.schema(defs)
    }

    fn add_sections(&self, manual: &mut Manual) {
        self.describe(manual);
    }
}

pub(crate) fn of_kind(kind: Kind) -> &'static dyn Described {
    match kind {
        Kind::Service => document(),
        Kind::Config => value_set::document(ValueSetKind::Config),
        Kind::Secret => value_set::document(ValueSetKind::Secret),
        Kind::Namespace => namespace::document(),
    }
}

/// Returns the description of a service's document, which is built once.
pub(crate) fn document() -> &'static Record<Document> {
    static DOCUMENT: LazyLock<Record<Document>> = LazyLock::new(make_document);
    &DOCUMENT
}

fn make_document() -> Record<Document> {
    let fields = Fields::<Document>::new()
        .required("kind", "The kind of object: `Service`.", OneOf(&[("Service", Kind::Service)]), lens!(kind))
        .required(
            "metadata",
            "The name of the service, with labels and annotations.",
            metadata(),
            lens!(metadata),
        )
        .required("spec", "The desired state of the service.", service(), lens!(spec));
    let base = Document::new(Metadata::base(), template::base_service());
    Record::new(
        "Manifest",
        "A document that declares a service.",
        base,
        with_common(lens!(api_version), fields),
    )
}

/// Surrounds the fields of one kind with those that documents of all kinds have.
fn with_common<T: 'static>(api_version: Lens<T, ApiVersion>, fields: Fields<T>) -> Fields<T> {
    let versions = OneOf(&[(API_VERSION, ApiVersion::V1)]);
    Fields::new()
        .required("apiVersion", "The version of this format: `wharf/v1`.", versions, api_version)
        .include(fields, Lens { get: |all| all, get_mut: |all| all })
        .observed(
            "variables",
            "Names with default values: `${NAME}` in the document stands for the value of `--set`, of the environment, or the \
             default. `$${` is the text `${`.",
        )
        .observed("status", "The status that `wharf get -o yaml` adds. It is ignored.")
}

fn metadata() -> Record<Metadata> {
    let fields = Fields::<Metadata>::new()
        .required("name", "The name of the object in its namespace: a DNS label.", NAME, lens!(name))
        .stated(
            "namespace",
            "Objects in different namespaces can have the same name. By default the namespace of the command (`-n`).",
            NAME,
            lens!(namespace),
        );
    let fields = with_labels(fields);
    Record::new("Metadata", "The name of an object, with labels and annotations.", Metadata::base(), fields)
}

fn metadata_of_namespace() -> Record<Metadata> {
    let name = Fields::<Metadata>::new().required("name", "A DNS label.", NAME, lens!(name));
    let about = "The name of a namespace, with labels and annotations.";
    Record::new("NamespaceMetadata", about, Metadata::base(), with_labels(name))
}

fn with_labels(fields: Fields<Metadata>) -> Fields<Metadata> {
    fields
        .field(
            "labels",
            "Short texts to group and select objects. Containers do not see them.",
            named(LABEL_VALUE),
            lens!(labels),
        )
        .field(
            "annotations",
            "Other texts that are stored with the object, for people and tools.",
            named(TEXT),
            lens!(annotations),
        )
}

pub(crate) fn named(value: Leaf<String>) -> Table<Leaf<String>> {
    Table {
        key_what: "at most 253 letters, digits, `.`, `_`, `-` and `/`, with a letter or digit at both ends",
        key_pattern: LABEL_NAME_PATTERN,
        key_is_good: is_label_name,
        value,
    }
}

/// A spec with its update policy as written. The defaults of the policy depend on the rest of the spec.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) spec: ServiceSpec,
    pub(crate) update: WrittenPolicy,
}

pub(crate) fn service() -> Via<Record<Written>, ServiceSpec> {
    static ABOUT_UPDATE: LazyLock<String> = LazyLock::new(|| {
        let (last, others) = OUTSIDE_TEMPLATE.split_last().expect("there are such fields");
        let others = others.join("`, `");
        format!("How replicas are replaced when anything of the spec but `{others}` and `{last}` changes.")
    });
    let fields = Fields::<Written>::new()
        .stated(
            "replicas",
            "How many replicas should run. Without it, a service keeps the number it has, and a new one gets 1.",
            Int { min: 0, max: 10_000 },
            lens!(spec.replicas),
        )
        .include(container::program(), lens!(spec.template.main))
        .include(template::network(), lens!(spec.template))
        .include(container::resources(), lens!(spec.template.main))
        .include(container::health(), lens!(spec.template.main))
        .include(container::rights(), lens!(spec.template.main))
        .include(template::lifecycle(), lens!(spec.template))
        .field("update", &ABOUT_UPDATE, update::shape(), lens!(update))
        .include(settings(), lens!(spec))
        .include(template::other_containers(), lens!(spec.template));
    let base = Written { spec: template::base_service(), update: WrittenPolicy::unset() };
    let about = "The desired state of a service. The fields of its main container are here, too.";
    Via {
        shape: Record::new("Service", about, base, fields),
        into: |written| {
            let update = written.update.resolve(&written.spec.template);
            Some(ServiceSpec { update, ..written.spec })
        },
        from: |spec, form| Written { spec: spec.clone(), update: WrittenPolicy::of(spec, form) },
    }
}

/// The names of the fields of a spec that are not part of the replica template. Changing them replaces no replica.
pub(crate) static OUTSIDE_TEMPLATE: LazyLock<Vec<&str>> =
    LazyLock::new(|| ["replicas", "update"].into_iter().chain(settings().names()).collect());

/// Returns the fields outside of the replica template, apart from `replicas` and `update`.
fn settings() -> Fields<ServiceSpec> {
    Fields::<ServiceSpec>::new()
        .field("placement", "The nodes on which replicas may run.", placement::rules(), lens!(placement))
        .field(
            "nodeLoss",
            "When the replicas of a lost node are replaced.",
            placement::node_loss(),
            lens!(node_loss),
        )
        .field(
            "onDrain",
            "What happens to replicas with volumes when their node is drained. `wait`: they stay until `wharf volume move` \
             moves them, or until the deadline of the drain. `move`: the cluster copies their volumes to another node first.",
            placement::ON_DRAIN,
            lens!(on_drain),
        )
        .field(
            "dependsOn",
            "Services of the same namespace. New replicas start once the rollouts of these services have ended.",
            List { item: NAME, min: 0, max: 64 },
            lens!(depends_on),
        )
        .field(
            "imagePolicy",
            "`always`: each apply looks up which image a tag stands for, and a moved tag is a new revision. `keep`: only if the \
             manifest names another image than before.",
            OneOf(&[("always", ImagePolicy::Always), ("keep", ImagePolicy::Keep)]),
            lens!(image_policy),
        )
        .optional(
            "allowFrom",
            "Who may connect to the replicas, also through published ports. `[]` allows nobody. Without it, the rules of the \
             namespace apply, or everybody may connect.",
            allow_from::rules(),
            lens!(allow_from),
        )
        .field(
            "sessionAffinity",
            "How the connections of a client are distributed over the ready replicas. `none`: in turn. `client-address`: all \
             connections from one address go to the same replica. A change replaces no replica.",
            OneOf(&[("none", SessionAffinity::None), ("client-address", SessionAffinity::ClientAddress)]),
            lens!(session_affinity),
        )
        .field(
            "dualStack",
            "Whether the names of the service also lead to IPv6 addresses. Its programs should listen on `[::]`. A change \
             replaces no replica.",
            BOOLEAN,
            lens!(dual_stack),
        )
        .field(
            "preferLocal",
            "Whether a node with ready replicas sends connections to those only. They then see the addresses of clients at \
             published ports. Other nodes use all ready replicas. A change replaces no replica.",
            BOOLEAN,
            lens!(prefer_local),
        )
}
