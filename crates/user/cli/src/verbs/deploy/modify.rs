//! `wharf set` and `wharf rollout resume`: apply a changed copy of a service or job, as if its manifest had changed.
//!
//! The copy is of the revision that runs, with its digests and values: a change after a rollback does not deploy the
//! failed revision again.

use client::{Client, amend::manifest_of, query, status::ServiceView, text::lines};
use manifest::Manifests;
use model::{
    ContainerSpec, Declaration, EnvValue, ImageRef, RolloutPhase, Service, ServiceDeclaration, ServiceSpec,
};

use super::apply::{self, Expected};
use crate::{
    args::{Global, Set, Waiting, target::Target},
    exit::{Code, Failure},
    lookup,
    manifests::same_images,
    output::{eprint, notices, print},
    verbs::confirm::allow_downgrades,
    wait,
};

pub async fn run(client: &mut Client, global: &Global, set: Set) -> Result<Code, Failure> {
    match set {
        Set::Image { changes, downgrade, waiting } => {
            let (target, images) = changes.read()?;
            if images.is_empty() {
                return Err(Failure::new("the image is missing").help("wharf set image web shop/web:1.2"));
            }
            let found = read(client, global, target).await?;
            let service = &found.service;
            allow_downgrades(client, &downgrade, [&service.key], true);
            let images: Vec<NewImage<'_>> = images.iter().map(|text| NewImage::read(text)).collect();
            let mut expected = Expected::from(service);
            expected.new_images = images.iter().map(|new| new.image.to_owned()).collect();
            eprint(&starting_point(&found));
            change(client, service, expected, &waiting, |spec| set_images(spec, service, &images)).await
        }
        Set::Env { changes, container, list, waiting } => {
            let (target, variables) = changes.read()?;
            let found = read(client, global, target).await?;
            let service = &found.service;
            let container = container.as_deref().unwrap_or("main");
            if list || variables.is_empty() {
                let mut spec = service.spec.clone();
                let found = find(&mut spec, service, container)?;
                print(&lines(found.env.iter().map(|(name, value)| format!("{name}={}", shown(value)))))?;
                return Ok(Code::Done);
            }
            eprint(&starting_point(&found));
            let set = |spec: &mut ServiceSpec| set_env(find(spec, service, container)?, &variables);
            change(client, service, service.into(), &waiting, set).await
        }
    }
}

/// Applies a service again whose rollout was paused after a failure. The server then retries the rollout.
pub async fn resume(
    client: &mut Client,
    global: &Global,
    target: Target,
    waiting: &Waiting,
) -> Result<Code, Failure> {
    let service = read(client, global, target).await?.service;
    if !matches!(service.rollout.phase, RolloutPhase::Paused { .. }) {
        let failure = Failure::new(format!(
            "the rollout of {} {} is not paused",
            service.spec.mode.noun(),
            service.key
        ));
        return Err(failure.help(format!("see `wharf rollout status {}`", service.key)));
    }
    change(client, &service, (&service).into(), waiting, |_| Ok(())).await
}

async fn read(client: &mut Client, global: &Global, mut target: Target) -> Result<ServiceView, Failure> {
    lookup::settle(client, global, [&mut target]).await;
    Ok(query::service(client, &target.key(&global.namespace)).await?)
}

/// A note about the revision that a change starts from, if the last rollout has not reached its target.
pub fn starting_point(found: &ServiceView) -> String {
    let Service { key, revision, rollout, .. } = &found.service;
    let notice = notices::failed_revision(found);
    if notice.is_empty() && !matches!(rollout.phase, RolloutPhase::Paused { .. }) {
        return notice;
    }
    format!("{notice}{key}: this change starts from revision {revision}\n")
}

/// Applies a changed copy of a service or job, and waits if requested.
pub(crate) async fn change(
    client: &mut Client,
    service: &Service,
    expected: Expected,
    waiting: &Waiting,
    change: impl FnOnce(&mut ServiceSpec) -> Result<(), Failure>,
) -> Result<Code, Failure> {
    let mut manifest = manifest_of(service)?;
    change(&mut manifest.spec)?;
    check(&manifest)?;
    let manifests = Manifests { objects: vec![Declaration::Service(manifest)], ..Manifests::default() };
    let targets = apply::apply(client, manifests, Some(expected)).await?;
    wait::unless_declined(client, targets, waiting).await
}

/// Checks the changed fields as in a manifest. The error names no line, because the user has written none.
fn check(changed: &ServiceDeclaration) -> Result<(), Failure> {
    let text = manifest::to_yaml(changed, manifest::Form::Short);
    let Err(errors) = manifest::parse("<service>", &text) else { return Ok(()) };
    let problem = &errors.problems()[0];
    let failure = Failure::new(&problem.message).code(Code::InvalidManifest);
    Err(problem.help.iter().fold(failure, Failure::help))
}

/// An argument of `set image`: `IMAGE` or `CONTAINER=IMAGE`.
struct NewImage<'a> {
    container: Option<&'a str>,
    image: &'a str,
}

impl NewImage<'_> {
    fn read(text: &str) -> NewImage<'_> {
        match text.split_once('=') {
            Some((container, image)) => NewImage { container: Some(container), image },
            None => NewImage { container: None, image: text },
        }
    }
}

/// Sets images. One without a container is for the main container and all unnamed ones with the same image.
fn set_images(spec: &mut ServiceSpec, of: &Service, images: &[NewImage<'_>]) -> Result<(), Failure> {
    let is_named = |name: &str| images.iter().any(|new| new.container.unwrap_or("main") == name);
    let has_followers = images.iter().any(|new| new.container.is_none());
    let followers = same_images::sharing(&of.spec.template, "main");
    for &NewImage { container, image } in images {
        manifest::check_image(image).map_err(Failure::new)?;
        let mut others = same_images::sharing(&of.spec.template, container.unwrap_or("main"));
        others.retain(|name| !is_named(name.as_str()));
        let Some(container) = container else {
            same_images::set_main(&of.key, &mut spec.template, image, &others);
            continue;
        };
        others.retain(|name| !(has_followers && followers.contains(name)));
        let new = ImageRef::named(image);
        let old = std::mem::replace(&mut find(spec, of, container)?.image, new.clone());
        if !others.is_empty() && !old.has_same_name(&new) {
            same_images::warn_of_kept(&of.key, &others, &old.reference, image);
        }
    }
    Ok(())
}

/// Sets variables (`NAME=VALUE`) and removes others (`NAME-`).
fn set_env(container: &mut ContainerSpec, changes: &[String]) -> Result<(), Failure> {
    for change in changes {
        match (change.split_once('='), change.strip_suffix('-')) {
            (Some((name, value)), _) if !name.is_empty() => {
                container.env.insert(name.to_owned(), EnvValue::Text(value.to_owned()));
            }
            (None, Some(name)) => drop(container.env.remove(name)),
            _ => {
                let failure = Failure::new(format!("{change:?} is not a change of a variable"));
                return Err(failure.help("use NAME=VALUE to set a variable, and NAME- to remove it"));
            }
        }
    }
    Ok(())
}

fn find<'a>(spec: &'a mut ServiceSpec, of: &Service, name: &str) -> Result<&'a mut ContainerSpec, Failure> {
    let known: Vec<String> = spec.template.containers().map(|container| container.name.to_string()).collect();
    let found = spec.template.containers_mut().find(|container| container.name.as_str() == name);
    found.ok_or_else(|| {
        let failure = Failure::new(format!("{} {} has no container {name}", of.spec.mode.noun(), of.key));
        failure.help(format!("its containers: {}", known.join(", ")))
    })
}

fn shown(value: &EnvValue) -> String {
    match value {
        EnvValue::Text(text) => text.clone(),
        EnvValue::Template(_) => "(from a config or secret)".to_owned(),
    }
}
