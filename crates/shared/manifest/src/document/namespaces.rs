//! Reading of namespaces.

use model::{AllowRule, Declaration, NamespaceDeclaration};

use super::{Inputs, report};
use crate::check;
use crate::describe::Metadata;
use crate::describe::namespace::{NamespaceDocument, document};
use crate::path::Path;
use crate::reader::Reader;
use crate::shape::Shape;
use crate::tree::Node;

pub(super) fn read(tree: &Node, inputs: &Inputs<'_>, reader: &mut Reader) -> Option<Declaration> {
    let NamespaceDocument { metadata, spec, .. } = document().read(tree, reader)?;
    let rules: &[AllowRule] = spec.allow_from.as_deref().unwrap_or_default();
    report(check::namespace_rules(rules), tree, reader);
    let path = Path::of("metadata.name");
    if reader.has_failed(&path) {
        return None;
    }
    let at = tree.nearest(&path).place();
    let Metadata { name, labels, annotations, .. } = metadata;
    if let Some((message, help)) = inputs.namespace.conflict(&name) {
        reader.fault_at(path, at, message, Some(help));
        return None;
    }
    Some(Declaration::Namespace(NamespaceDeclaration {
        name,
        labels,
        annotations,
        allow_from: spec.allow_from,
        domains: spec.domains,
        allowance: spec.allowance,
    }))
}
