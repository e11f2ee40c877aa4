//! Namespaces: their results in an apply, and lists.

use std::collections::BTreeSet;

use manager::AppliedNamespace;
use model::Name;
use proto::v1::{self, apply_result::Outcome};
use store::State;
use tonic::Status;

use crate::{access::Authorized, control::Control, grpc_errors::invalid};

pub(crate) fn result(applied: &AppliedNamespace) -> v1::NamespaceResult {
    let outcome = match &applied.previous {
        None => Outcome::Created,
        previous if *previous == applied.current => Outcome::Unchanged,
        Some(_) => Outcome::Changed,
    };
    v1::NamespaceResult {
        name: applied.name.to_string(),
        outcome: outcome.into(),
        previous: applied.previous.as_ref().map(|previous| (&**previous).into()),
        services: applied.services.iter().map(Into::into).collect(),
        warnings: applied.warnings.clone(),
    }
}

impl Control {
    pub(crate) async fn do_list_namespaces(
        &self,
        asked: Authorized<v1::ListNamespacesRequest>,
    ) -> Result<v1::ListNamespacesResponse, Status> {
        let name = asked.name.as_deref().map(Name::new).transpose().map_err(invalid)?;
        let visible = asked.visible_namespaces().filter(|_| name.is_none());
        let view = self.leaders_view().await?;
        let declared = view.state.namespaces().map(|namespace| &namespace.name);
        let in_use = view.state.services().map(|service| &service.key.namespace);
        let in_use = in_use.chain(view.state.previews().map(|preview| &preview.name));
        let is_meant = |found: &&Name| {
            name.as_ref().is_none_or(|name| *found == name)
                && visible.as_ref().is_none_or(|visible| visible.contains(*found))
        };
        let names: BTreeSet<&Name> = declared.chain(in_use).filter(is_meant).collect();
        Ok(v1::ListNamespacesResponse {
            namespaces: names.into_iter().map(|name| status(&view.state, name)).collect(),
            narrowed_to: visible.unwrap_or_default().texts(),
            now_unix_ms: view.clock.cluster_time(crate::clock::now()).0,
        })
    }
}

fn status(state: &State, name: &Name) -> v1::NamespaceStatus {
    v1::NamespaceStatus {
        name: name.to_string(),
        declared: state.namespace(name).map(|declared| (&**declared).into()),
        services: state.services_in(name).count() as u32,
        uses: uses(state, name),
        restricted_by: match state.restricted_by(name) {
            Some(store::RestrictedBy::Grants) => "grants".to_owned(),
            Some(store::RestrictedBy::Ci) => "ci".to_owned(),
            None => String::new(),
        },
        parent: state
            .settings_of(name)
            .filter(|settings| settings.name != *name)
            .map(|parent| (&**parent).into()),
        expires_at_unix_ms: state.preview(name).and_then(|preview| state.expiry_of(preview)).map(|at| at.0),
        previews: state.previews_of(name).count() as u32,
        is_clearing: state.is_clearing(name),
        without_rules: state.services_under_rules_of(name).map(|service| (&service.key).into()).collect(),
    }
}

fn uses(state: &State, name: &Name) -> Vec<v1::namespace_status::Use> {
    let limits = manager::limits::limits_of(state, name);
    let of = |quantity: model::Quantity| {
        let used = manager::limits::namespace_use(state, name, quantity);
        v1::namespace_status::Use {
            quantity: quantity.as_str().to_owned(),
            used: used.amount,
            limit: limits.of(quantity),
            unlimited: used.unlimited.keys().map(ToString::to_string).collect(),
        }
    };
    model::Quantity::ALL.map(of).into()
}
