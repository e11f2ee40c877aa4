//! Conversions between lists of objects and the messages that apply and delete them, which have one list per kind.
//!
//! The patterns name every field of these messages, so a new list does not compile until it is converted here.

use std::fmt::Display;

use model::{
    Amendment, Declaration, FeatureLevel, Kind, Name, NamespaceDeclaration, ObjectKey, RevisionNumber,
    ServiceDeclaration, ServiceKey, ValueSetDeclaration, Version,
};

use crate::{
    allow_from_from_wire, allow_from_to_wire, domains_from_wire, domains_to_wire, field, v1,
    values_from_wire, values_to_wire,
};

impl<'a> FromIterator<&'a Declaration> for v1::ApplyRequest {
    fn from_iter<I: IntoIterator<Item = &'a Declaration>>(declarations: I) -> Self {
        let mut request = v1::ApplyRequest::default();
        for declaration in declarations {
            match declaration {
                Declaration::Service(service) => request.services.push(service.into()),
                Declaration::ValueSet(set) => request.value_sets.push(v1::ValueSetDeclaration {
                    set: Some((&set.key).into()),
                    labels: set.labels.clone(),
                    annotations: set.annotations.clone(),
                    values: set
                        .values
                        .as_ref()
                        .map(|values| v1::value_set_declaration::Values { values: values_to_wire(values) }),
                    merge: set.merge,
                }),
                Declaration::Namespace(namespace) => request.namespaces.push(v1::NamespaceDeclaration {
                    name: namespace.name.to_string(),
                    labels: namespace.labels.clone(),
                    annotations: namespace.annotations.clone(),
                    allow_from: allow_from_to_wire(namespace.allow_from.as_deref()),
                    domains: domains_to_wire(namespace.domains.as_deref()),
                    allowance: Some((&namespace.allowance).into()),
                }),
            }
        }
        request
    }
}

impl From<&ServiceDeclaration> for v1::ServiceDeclaration {
    fn from(service: &ServiceDeclaration) -> Self {
        let amendment = |change: &Amendment| v1::service_declaration::Amendment {
            new_images: change.new_images.iter().cloned().collect(),
        };
        v1::ServiceDeclaration {
            service: Some((&service.key).into()),
            labels: service.labels.clone(),
            annotations: service.annotations.clone(),
            spec: Some((&service.spec).into()),
            expects_version: service.expects.map(|version| version.0),
            keep_replicas: service.keep_replicas,
            commit: service.commit.clone(),
            built_images: service
                .built
                .iter()
                .map(|(name, digest)| (name.clone(), digest.to_string()))
                .collect(),
            replaces_revision: service.replaces.map(|number| number.0),
            stays_stopped: service.stays_stopped,
            folder_node: service.folder_node.as_ref().map(ToString::to_string),
            succeeds: service.succeeds.iter().map(ToString::to_string).collect(),
            amendment: service.amendment.as_ref().map(amendment),
            client_level: service.is_copy().then_some(service.client_level.0),
        }
    }
}

/// An object that a request names, before the request is validated.
#[derive(Clone, Debug)]
pub struct NamedObject<'a> {
    pub kind: Kind,
    pub namespace: &'a str,
    /// `None` if the name is invalid.
    pub key: Option<ObjectKey>,
    /// Whether the request contains values of a config or secret.
    pub has_values: bool,
}

impl NamedObject<'_> {
    fn service(key: Option<&v1::ServiceKey>) -> NamedObject<'_> {
        let namespace = key.map_or("", |key| &key.namespace);
        let key = key.and_then(|key| key.clone().try_into().ok()).map(ObjectKey::Service);
        NamedObject { kind: Kind::Service, namespace, key, has_values: false }
    }

    fn value_set(key: Option<&v1::ValueSetKey>, has_values: bool) -> NamedObject<'_> {
        let is_secret = key.is_some_and(|key| key.kind() == v1::ValueSetKind::Secret);
        let namespace = key.map_or("", |key| &key.namespace);
        let key = key.and_then(|key| key.clone().try_into().ok()).map(ObjectKey::ValueSet);
        NamedObject { kind: if is_secret { Kind::Secret } else { Kind::Config }, namespace, key, has_values }
    }

    fn namespace(name: &str) -> NamedObject<'_> {
        let key = Name::new(name).ok().map(ObjectKey::Namespace);
        NamedObject { kind: Kind::Namespace, namespace: name, key, has_values: false }
    }
}

impl v1::ApplyRequest {
    pub fn named_objects(&self) -> impl Iterator<Item = NamedObject<'_>> {
        let v1::ApplyRequest {
            services,
            value_sets,
            namespaces,
            dry_run: _,
            brief: _,
            assumed_images: _,
            release,
            newest_known_release: _,
            downgrades: _,
        } = self;
        let services = services.iter().map(|declared| NamedObject::service(declared.service.as_ref()));
        let atomic = release.iter().flat_map(|options| &options.atomic);
        let pruned = atomic.flat_map(|atomic| {
            let sets = atomic.pruned_sets.iter().map(|key| NamedObject::value_set(Some(key), false));
            atomic.pruned_services.iter().map(|key| NamedObject::service(Some(key))).chain(sets)
        });
        services
            .chain(value_sets.iter().map(|it| NamedObject::value_set(it.set.as_ref(), it.values.is_some())))
            .chain(namespaces.iter().map(|declared| NamedObject::namespace(&declared.name)))
            .chain(pruned)
    }

    /// Returns the declarations, or the reason why one is invalid.
    pub fn into_declarations(self) -> Result<Vec<Declaration>, String> {
        let v1::ApplyRequest {
            services,
            value_sets,
            namespaces,
            dry_run: _,
            brief: _,
            assumed_images: _,
            release: _,
            newest_known_release: _,
            downgrades,
        } = self;
        let downgrades = downgrades.unwrap_or_default().try_into().map_err(text)?;
        let services = services.into_iter().map(|service| read_service(service, &downgrades));
        services
            .chain(value_sets.into_iter().map(read_value_set))
            .chain(namespaces.into_iter().map(read_namespace))
            .collect()
    }
}

fn read_service(wire: v1::ServiceDeclaration, downgrades: &model::Downgrades) -> Result<Declaration, String> {
    let key = ServiceKey::try_from(wire.service.ok_or("no service is named")?).map_err(text)?;
    let spec = wire.spec.ok_or_else(|| format!("service {key}: the declaration has no spec"))?;
    let spec = spec.try_into().map_err(|error| format!("service {key}: {error}"))?;
    let built =
        wire.built_images.into_iter().map(|(name, digest)| digest.parse().map(|digest| (name, digest)));
    let declared = ServiceDeclaration {
        built: built.collect::<Result<_, _>>().map_err(text)?,
        labels: wire.labels,
        annotations: wire.annotations,
        keep_replicas: wire.keep_replicas,
        commit: wire.commit,
        replaces: wire.replaces_revision.map(RevisionNumber),
        stays_stopped: wire.stays_stopped,
        folder_node: wire.folder_node.as_deref().map(model::Name::new).transpose().map_err(text)?,
        succeeds: wire
            .succeeds
            .iter()
            .map(|name| model::Name::new(name))
            .collect::<Result<_, _>>()
            .map_err(text)?,
        amendment: wire
            .amendment
            .map(|change| Amendment { new_images: change.new_images.into_iter().collect() }),
        expects: wire.expects_version.map(Version),
        downgrades: downgrades.clone(),
        ..ServiceDeclaration::new(key, spec)
    };
    let client_level = match declared.is_copy() {
        true => FeatureLevel(wire.client_level.unwrap_or_default()),
        false => declared.client_level,
    };
    Ok(Declaration::Service(ServiceDeclaration { client_level, ..declared }))
}

fn read_value_set(wire: v1::ValueSetDeclaration) -> Result<Declaration, String> {
    Ok(Declaration::ValueSet(ValueSetDeclaration {
        key: wire.set.ok_or("a config or secret has no name")?.try_into().map_err(text)?,
        labels: wire.labels,
        annotations: wire.annotations,
        values: wire.values.map(|values| values_from_wire(values.values)),
        merge: wire.merge,
    }))
}

fn read_namespace(wire: v1::NamespaceDeclaration) -> Result<Declaration, String> {
    Ok(Declaration::Namespace(NamespaceDeclaration {
        name: Name::new(&wire.name).map_err(text)?,
        labels: wire.labels,
        annotations: wire.annotations,
        allow_from: allow_from_from_wire(wire.allow_from).map_err(text)?,
        domains: domains_from_wire(wire.domains).map_err(text)?,
        allowance: field::required(wire.allowance, "allowance").map_err(text)?,
    }))
}

fn text(error: impl Display) -> String {
    error.to_string()
}

impl<'a> FromIterator<&'a ObjectKey> for v1::DeleteRequest {
    fn from_iter<I: IntoIterator<Item = &'a ObjectKey>>(keys: I) -> Self {
        let mut request = v1::DeleteRequest::default();
        for key in keys {
            match key {
                ObjectKey::Service(key) => request.services.push(key.into()),
                ObjectKey::ValueSet(key) => request.value_sets.push(key.into()),
                ObjectKey::Namespace(name) => request.namespaces.push(name.to_string()),
            }
        }
        request
    }
}

impl v1::DeleteRequest {
    pub fn named_objects(&self) -> impl Iterator<Item = NamedObject<'_>> {
        let v1::DeleteRequest { services, value_sets, namespaces } = self;
        let services = services.iter().map(|key| NamedObject::service(Some(key)));
        services
            .chain(value_sets.iter().map(|key| NamedObject::value_set(Some(key), false)))
            .chain(namespaces.iter().map(|name| NamedObject::namespace(name)))
    }

    /// Returns the keys, or the reason why one is invalid.
    pub fn into_keys(self) -> Result<Vec<ObjectKey>, String> {
        let v1::DeleteRequest { services, value_sets, namespaces } = self;
        let services = services.into_iter().map(|key| key.try_into().map(ObjectKey::Service).map_err(text));
        services
            .chain(value_sets.into_iter().map(|key| key.try_into().map(ObjectKey::ValueSet).map_err(text)))
            .chain(namespaces.iter().map(|name| Name::new(name).map(ObjectKey::Namespace).map_err(text)))
            .collect()
    }
}

/// The result of an apply for one object.
#[derive(Clone, Debug)]
pub enum ObjectResult {
    Namespace(v1::NamespaceResult),
    ValueSet(v1::ValueSetResult),
    Service(v1::ApplyResult),
    /// A service that is not in the request, but uses a config or secret that the request changes.
    Affected(v1::ApplyResult),
}

impl FromIterator<ObjectResult> for v1::ApplyResponse {
    fn from_iter<I: IntoIterator<Item = ObjectResult>>(results: I) -> Self {
        let mut response = v1::ApplyResponse::default();
        for result in results {
            match result {
                ObjectResult::Namespace(result) => response.namespaces.push(result),
                ObjectResult::ValueSet(result) => response.value_sets.push(result),
                ObjectResult::Service(result) => response.results.push(result),
                ObjectResult::Affected(result) => response.affected.push(result),
            }
        }
        response
    }
}
