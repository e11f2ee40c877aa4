//! Requests the plan of an apply, and refuses settings that older servers would drop. Start at [`plan`].

use model::{Declaration, ServiceDeclaration, ServiceSpec};
use proto::v1;

use super::{Plan, ServiceChange, architecture};
use crate::{
    Client, Error,
    amend::Expected,
    levels::{NETWORK_POLICIES, VALUE_SETS, require_level, server_level, unsupported},
    status::decoded,
};

/// Requests the planned changes. Services without a number of replicas get their current number. The images in
/// `unbuilt` need not exist.
pub(super) async fn plan(
    client: &mut Client,
    mut declarations: Vec<Declaration>,
    expected: &mut Option<Expected>,
    unbuilt: &[String],
) -> Result<Plan, Error> {
    architecture::omit_for_older_servers(client, &mut declarations).await?;
    check_domains(client, &declarations).await?;
    check_allowance(client, &declarations).await?;
    let options = v1::ApplyRequest { dry_run: true, assumed_images: unbuilt.to_vec(), ..Default::default() };
    let mut plan = Plan::request(client, declarations, &options, expected).await?;
    let mut has_other_replicas = false;
    for ServiceChange { declared, result, .. } in &mut plan.services {
        let Some(declared) = declared else { continue };
        // Newer servers add mounts and limits, and drop nothing up to their level.
        if let Err(failure) = check_fields(&declared.spec, result)
            && server_level(client).await? < declared.spec.needs().max(model::FeatureLevel::KEPT_FILES)
        {
            return Err(failure);
        }
        has_other_replicas |= keep_replicas(declared, result);
    }
    if !has_other_replicas {
        return Ok(plan);
    }
    // A server of an earlier version planned with the default number. Plan again with the current one.
    Plan::request(client, plan.declarations(), &options, expected).await
}

/// Returns an error if the server would drop the `domains` of a namespace, which its answer does not show.
async fn check_domains(client: &Client, declarations: &[Declaration]) -> Result<(), Error> {
    if !declarations.iter().any(|one| matches!(one, Declaration::Namespace(it) if it.domains.is_some())) {
        return Ok(());
    }
    match client.cluster().get_proxy(v1::GetProxyRequest {}).await {
        Ok(_) => Ok(()),
        Err(status) if status.code() == tonic::Code::Unimplemented => Err(unsupported("`domains`")),
        Err(status) => Err(status.into()),
    }
}

/// Returns an error if the server would drop the grants, limits or previews of a namespace.
async fn check_allowance(client: &mut Client, declarations: &[Declaration]) -> Result<(), Error> {
    let has_any = |one: &Declaration| matches!(one, Declaration::Namespace(it) if it.allowance != model::Allowance::default());
    if !declarations.iter().any(has_any) {
        return Ok(());
    }
    require_level(client, model::FeatureLevel::RESTRICTED_NAMESPACES, "`grants`, `limits` and `previews`")
        .await?;
    let level = model::FeatureLevel::DEFAULT_RESOURCES;
    let is_newer = |one: &_| matches!(one, Declaration::Namespace(it) if it.allowance.needs() >= level);
    if declarations.iter().any(is_newer) {
        require_level(client, level, "`defaults` and `grants.networks`").await?;
    }
    Ok(())
}

/// Returns an error if the spec that the server would store differs from the declared one. Servers of earlier versions
/// drop the fields that they do not know.
fn check_fields(declared: &ServiceSpec, result: &v1::ApplyResult) -> Result<(), Error> {
    let Some(resolved) = result.resolved.clone() else { return Ok(()) };
    let mut resolved = ServiceSpec { replicas: declared.replicas, ..decoded(resolved.try_into())? };
    architecture::restore_omitted(&declared.placement, &mut resolved.placement);
    if declared.mode.noun() != resolved.mode.noun() {
        return Err(unsupported(&format!("{}s", declared.mode.noun())));
    }
    if declared.template.value_refs().count() != resolved.template.value_refs().count() {
        return Err(unsupported(VALUE_SETS));
    }
    match manifest::differing_field(declared, &resolved).as_deref() {
        None => Ok(()),
        Some("allowFrom") => Err(unsupported(NETWORK_POLICIES)),
        Some(field) => Err(unsupported(&format!("`{field}`"))),
    }
}

/// Sets the number of replicas of a manifest without one to that of the existing service. Returns whether the plan was
/// made with a different number.
fn keep_replicas(declared: &mut ServiceDeclaration, result: &v1::ApplyResult) -> bool {
    let previous = result.previous.as_ref().and_then(|service| service.spec.as_ref());
    let Some(kept) = previous.filter(|_| declared.keep_replicas) else { return false };
    if model::ServiceSpec::try_from(kept.clone()).is_ok_and(|before| declared.spec.ends_group_of(&before)) {
        return false;
    }
    declared.spec.replicas = kept.replicas;
    result.resolved.as_ref().is_none_or(|resolved| resolved.replicas != kept.replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(replicas: &str) -> ServiceDeclaration {
        let text = format!(
            "apiVersion: wharf/v1\nkind: Service\nmetadata: {{name: web}}\nspec: {{image: app:1{replicas}}}\n"
        );
        manifest::parse("web.yaml", &text).expect("a manifest").into_services().remove(0)
    }

    /// A plan for a service that has `previous` replicas and would get `resolved`.
    fn planned(previous: Option<u32>, resolved: u32) -> v1::ApplyResult {
        let spec = |replicas| v1::ServiceSpec { replicas, ..v1::ServiceSpec::default() };
        let service = |replicas| v1::Service { spec: Some(spec(replicas)), ..v1::Service::default() };
        let (previous, resolved) = (previous.map(service), Some(spec(resolved)));
        v1::ApplyResult { previous, resolved, ..v1::ApplyResult::default() }
    }

    #[test]
    fn names_the_field_that_a_server_has_dropped() {
        let check = |declared: &str, resolved: &str| {
            let result =
                v1::ApplyResult { resolved: Some((&read(resolved).spec).into()), ..Default::default() };
            check_fields(&read(declared).spec, &result)
                .err()
                .map(|failure| failure.message)
                .unwrap_or_default()
        };
        assert_eq!(check(", onPartition: stop", ", onPartition: stop, replicas: 4"), "");
        for (field, named) in [
            (", dualStack: true", "without `dualStack`"),
            (", dnsSearch: [example.com]", "without `dnsSearch`"),
            (", allowFrom: []", "without network policies"),
            (", mode: global", "without global services"),
        ] {
            assert!(check(field, "").contains(named), "{field}");
        }
    }

    #[test]
    fn keeps_the_number_of_replicas_if_the_manifest_has_none() {
        let check = |stated, result, replicas, differs| {
            let mut declared = read(stated);
            assert_eq!(keep_replicas(&mut declared, &result), differs, "{stated:?}");
            assert_eq!(declared.spec.replicas, replicas, "{stated:?}");
        };
        check("", planned(None, 1), 1, false);
        check("", planned(Some(4), 4), 4, false);
        check("", planned(Some(0), 0), 0, false);
        check(", replicas: 2", planned(Some(4), 2), 2, false);
        // A server of an earlier version does not know that the number is only a default.
        check("", planned(Some(4), 1), 4, true);
    }
}
