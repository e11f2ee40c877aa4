//! Keeps previews away from the services of other namespaces, unless these name them. They run unreviewed code.

use std::collections::BTreeSet;

use model::{Declaration, Name, Outgoing, Service, ServiceKey};
use store::State;

use crate::RequestError;

/// Confines the services of present and future previews. A namespace that the same request declares is none.
pub(crate) fn confine(state: &State, declarations: &mut [Declaration]) {
    let declared = BTreeSet::from_iter(declarations.iter().filter_map(|declaration| match declaration {
        Declaration::Namespace(it) => Some(it.name.clone()),
        Declaration::Service(_) | Declaration::ValueSet(_) => None,
    }));
    let is_preview = |name: &Name| {
        !declared.contains(name) && (state.preview(name).is_some() || state.future_parent(name).is_some())
    };
    for service in declarations.iter_mut().filter_map(Declaration::as_service_mut) {
        let template = &mut service.spec.template;
        if is_preview(&service.key.namespace) && !template.host_network {
            template.outgoing = template.outgoing.max(Outgoing::NamespaceAndOutside);
        }
    }
}

/// Refuses a `forwardAuth` of a preview that asks a service without rules in another namespace, because clients get its
/// answers. The proxy itself applies the rules of the others.
pub(crate) fn check_logins(state: &State, key: &ServiceKey) -> Result<(), RequestError> {
    let service = state.preview(&key.namespace).and(state.service(key));
    let Some(service) = service.filter(|it| it.spec.template.outgoing != Outgoing::All) else {
        return Ok(());
    };
    let decides = |login: &Service| {
        state.allow_from(login).is_some()
            || state.networks_of(login).any(|network| state.networks_of(service).any(|own| own == network))
    };
    let logins = service.spec.routes.iter().filter_map(|route| route.guards.forward_auth.as_ref());
    let mut foreign = logins.map(|auth| auth.key(&key.namespace)).filter(|it| it.namespace != key.namespace);
    match foreign.find(|login| !state.service(login).is_some_and(|it| decides(it))) {
        Some(login) => Err(RequestError::Invalid(format!(
            "the `forwardAuth` of the preview {key} cannot ask {login}, until the `allowFrom` of that service has \
             `{{service: {key}}}`, or both have a name in `networks` in common"
        ))),
        None => Ok(()),
    }
}
