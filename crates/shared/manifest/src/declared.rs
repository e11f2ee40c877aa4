//! Conversion of objects to manifests, and validation of objects that do not come from one.
//!
//! Any client can send a spec to a server. The server accepts only specs that a manifest can contain ([`check`]), so
//! every stored service can be shown and applied as a manifest. A valid spec is checked without writing its text.

use std::collections::BTreeMap;

use model::{
    AllowRule, Declaration, HostName, Mode, Name, NamespaceDeclaration, Service, ServiceDeclaration,
    ServiceKey, ServiceSpec, Trigger, ValueSetDeclaration, ValueSetKey, Values,
};
use serde_json::Value as Json;

use crate::check as rules;
use crate::describe::namespace::{self, NamespaceDocument, NamespaceSpec};
use crate::describe::value_set::ValueSetDocument;
use crate::describe::{self, Document, Metadata};
use crate::document::parse;
use crate::errors::{Errors, Problem};
use crate::shape::{Form, Shape, SizeBudget};
use crate::yaml::yaml;

/// The parts of a service or job that a manifest contains.
#[derive(Clone, Copy, Debug)]
pub struct Declared<'a> {
    pub key: &'a ServiceKey,
    pub labels: &'a BTreeMap<String, String>,
    pub annotations: &'a BTreeMap<String, String>,
    pub spec: &'a ServiceSpec,
}

impl<'a> From<&'a ServiceDeclaration> for Declared<'a> {
    fn from(declared: &'a ServiceDeclaration) -> Declared<'a> {
        let ServiceDeclaration { key, labels, annotations, spec, .. } = declared;
        Declared { key, labels, annotations, spec }
    }
}

impl<'a> From<&'a Service> for Declared<'a> {
    fn from(service: &'a Service) -> Declared<'a> {
        let Service { key, labels, annotations, spec, .. } = service;
        Declared { key, labels, annotations, spec }
    }
}

/// Checks an object that was not created by [`parse`]. Returns the reason why no manifest can contain it.
pub fn check_declaration(declaration: &Declaration) -> Result<(), String> {
    match declaration {
        Declaration::Service(service) => check(service).map_err(|errors| errors.to_string()),
        Declaration::ValueSet(ValueSetDeclaration { key, labels, annotations, values, merge: _ }) => {
            check_values(DeclaredValues { key, labels, annotations, values: values.as_ref() })
        }
        Declaration::Namespace(namespace) => check_namespace(namespace.into()),
    }
}

impl Declared<'_> {
    fn document(&self) -> Document {
        let Declared { key, labels, annotations, spec } = *self;
        let metadata = metadata(&key.namespace, &key.name, labels, annotations);
        Document::new(metadata, spec.clone())
    }
}

/// Returns the manifest of a service or job as JSON, with the fields in the order of the schema.
pub fn to_json<'a>(declared: impl Into<Declared<'a>>, form: Form) -> Json {
    let document = declared.into().document();
    document.shape().write(&document, form)
}

/// Returns the manifest of a service or job as YAML. [`parse`] turns it into the same one, without the values that
/// manifests cannot contain: the digests of images, the number of restarts by users, and [`Trigger::Attach`].
pub fn to_yaml<'a>(declared: impl Into<Declared<'a>>, form: Form) -> String {
    yaml(&to_json(declared, form))
}

/// Checks a service or job that was not created by [`parse`]: it must be possible to write it as a valid manifest.
pub fn check<'a>(declared: impl Into<Declared<'a>>) -> Result<(), Errors> {
    let declared = declared.into();
    let mut expected = declared.document();
    let template = model::ReplicaTemplate { restart_nonce: 0, ..expected.spec.template.to_inner() };
    expected.spec.template = template.with_written(|_| false).into();
    if let Mode::Job(job) = &mut expected.spec.mode
        && job.trigger == Trigger::Attach
    {
        job.trigger = Trigger::Request;
    }
    for container in expected.spec.template.containers_mut() {
        container.images_mut().for_each(|image| image.digest = None);
        container.value_refs_mut().for_each(|used| used.content = None);
    }
    let revalidated = expected.shape().revalidate(&expected, &mut SizeBudget::of_a_text());
    if revalidated.as_ref() == Some(&expected)
        && rules::service(&declared.key.name, &expected.spec).is_empty()
    {
        return Ok(());
    }
    // Error messages show lines of a manifest, so the service has to be written as one.
    check_text(declared, &expected)
}

/// Returns the fields of a spec that contradict others, each with the reason and the remedy.
pub fn contradictions(name: &Name, spec: &ServiceSpec) -> Vec<(String, String)> {
    let worded = |rules::Violation { at, message, help, .. }| {
        (at.to_string(), help.into_iter().fold(message, |message, help| format!("{message}; {help}")))
    };
    rules::service(name, spec).into_iter().map(worded).collect()
}

/// The parts of a config or secret that a manifest contains.
#[derive(Clone, Copy, Debug)]
pub struct DeclaredValues<'a> {
    pub key: &'a ValueSetKey,
    pub labels: &'a BTreeMap<String, String>,
    pub annotations: &'a BTreeMap<String, String>,
    /// `None` if the set keeps its values, or if they are not shown.
    pub values: Option<&'a Values>,
}

impl DeclaredValues<'_> {
    fn document(&self) -> ValueSetDocument {
        let DeclaredValues { key, labels, annotations, values } = *self;
        let metadata = metadata(&key.namespace, &key.name, labels, annotations);
        ValueSetDocument::new(key.kind, metadata, values)
    }
}

/// Returns the manifest of a config or secret as JSON.
pub fn values_to_json(declared: DeclaredValues<'_>) -> Json {
    describe::value_set::document(declared.key.kind).write(&declared.document(), Form::Short)
}

/// Checks a config or secret that was not created by [`parse`]. Returns the reason why it is invalid.
pub fn check_values(declared: DeclaredValues<'_>) -> Result<(), String> {
    let DeclaredValues { key, values, .. } = declared;
    // The values can be larger than the text of a manifest, so only the rest is revalidated.
    let metadata = DeclaredValues { values: None, ..declared }.document();
    let is_valid = describe::value_set::document(key.kind)
        .revalidate(&metadata, &mut SizeBudget::of_a_text())
        .is_some_and(|revalidated| revalidated == metadata);
    if !is_valid {
        return Err(format!("{key} has labels or annotations that no manifest can contain"));
    }
    values.map_or(Ok(()), |values| rules::values(values).map_err(|reason| format!("{key} {reason}")))
}

/// The parts of a namespace that a manifest contains.
#[derive(Clone, Copy, Debug)]
pub struct DeclaredNamespace<'a> {
    pub name: &'a Name,
    pub labels: &'a BTreeMap<String, String>,
    pub annotations: &'a BTreeMap<String, String>,
    pub allow_from: Option<&'a [AllowRule]>,
    pub domains: Option<&'a [HostName]>,
    pub allowance: &'a model::Allowance,
}

impl<'a> From<&'a model::Namespace> for DeclaredNamespace<'a> {
    fn from(known: &'a model::Namespace) -> DeclaredNamespace<'a> {
        let model::Namespace { name, labels, annotations, allow_from, domains, allowance, .. } = known;
        let (allow_from, domains) = (allow_from.as_deref(), domains.as_deref());
        DeclaredNamespace { name, labels, annotations, allow_from, domains, allowance }
    }
}

impl<'a> From<&'a NamespaceDeclaration> for DeclaredNamespace<'a> {
    fn from(declared: &'a NamespaceDeclaration) -> DeclaredNamespace<'a> {
        let NamespaceDeclaration { name, labels, annotations, allow_from, domains, allowance } = declared;
        DeclaredNamespace {
            name,
            labels,
            annotations,
            allow_from: allow_from.as_deref(),
            domains: domains.as_deref(),
            allowance,
        }
    }
}

impl DeclaredNamespace<'_> {
    fn document(&self) -> NamespaceDocument {
        let DeclaredNamespace { name, labels, annotations, allow_from, domains, allowance } = *self;
        let metadata = metadata(&describe::default_namespace(), name, labels, annotations);
        let (allow_from, domains) = (allow_from.map(<[_]>::to_vec), domains.map(<[_]>::to_vec));
        NamespaceDocument::new(metadata, NamespaceSpec { allow_from, domains, allowance: allowance.clone() })
    }
}

/// Returns the manifest of a namespace as JSON.
pub fn namespace_to_json(declared: DeclaredNamespace<'_>, form: Form) -> Json {
    namespace::document().write(&declared.document(), form)
}

/// Checks a namespace that was not created by [`parse`]. Returns the reason why it is invalid.
pub fn check_namespace(declared: DeclaredNamespace<'_>) -> Result<(), String> {
    let document = declared.document();
    let revalidated = namespace::document().revalidate(&document, &mut SizeBudget::of_a_text());
    if revalidated.as_ref() != Some(&document) {
        return Err(format!("namespace {} has settings that no manifest can contain", declared.name));
    }
    match rules::namespace_rules(declared.allow_from.unwrap_or_default()).first() {
        Some(violation) => Err(format!("namespace {}: {}", declared.name, violation.message)),
        None => Ok(()),
    }
}

type Texts = BTreeMap<String, String>;

fn metadata(namespace: &Name, name: &Name, labels: &Texts, annotations: &Texts) -> Metadata {
    let (labels, annotations) = (labels.clone(), annotations.clone());
    Metadata { name: name.clone(), namespace: namespace.clone(), labels, annotations }
}

fn check_text(declared: Declared<'_>, expected: &Document) -> Result<(), Errors> {
    const NAME: &str = "<spec>";
    let manifests = parse(NAME, &to_yaml(declared, Form::Full))?;
    match manifests.objects.as_slice() {
        [Declaration::Service(read)] if Declared::from(read).document() == *expected => Ok(()),
        _ => Err(Errors::new(
            vec![Problem {
                message: format!("the spec of `{}` has values that no manifest can contain", declared.key),
                at: None,
                related: None,
                help: Some("write it as a manifest and apply that".to_owned()),
                source_name: NAME.to_owned(),
            }],
            0,
        )),
    }
}
