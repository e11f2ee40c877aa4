//! Builds the images of Compose projects on this host, and pushes them into the cluster.
//!
//! The builder's cache returns the same image for an unchanged context, so its digest stays, and the
//! services do not change. Dropping the future of [`BuildPlan::execute`] stops the builder and removes all temporary files.

use std::{path::Path, sync::Arc};

use client::Client;
use compose::Build;
use deploy_planner::{
    Declared, Deployed,
    builds::{Step, Wanted, may_reuse, needless_restart},
};
use model::Digest;
use owo_colors::OwoColorize;

pub use super::{
    build_plan::{BuildPlan, Request},
    files::push_all as push_files,
};
use super::{
    build_plan::{Planned, find_build},
    builder::{Builder, BuiltImage, tagged},
    changes::{self, StoreKind},
    exported::{self, Export, is_slow_to_push},
    first_push::FirstPush,
    push::{has_parts, load_only, name_in_cluster, push},
    store::Store,
};
use crate::{
    exit::{Code, Failure, OrFail as _},
    output::{is_quiet, say},
    signals,
};

/// Runs builds until Ctrl-C or SIGTERM.
pub async fn interruptible<T>(builds: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let interrupted = || Failure::new("interrupted; no service was changed").code(Code::Interrupted);
    signals::with_cleanup(builds).await?.ok_or_else(interrupted)?
}

/// Pushes the image that a build has left on this host to the registry in its published name.
pub async fn publish(build: &Build, name: &str) -> Result<(), Failure> {
    say(format_args!("pushing {}", name.bold()));
    Builder::find(&build.service).await?.publish(build, name).await
}

/// The result of a [`BuildPlan`].
#[derive(Default)]
pub struct Built {
    pub warnings: Vec<String>,
    /// Optional work for the end of the command.
    pub first_pushes: Vec<FirstPush>,
}

impl BuildPlan {
    /// Builds and pushes the planned images, and gives their digests to the services.
    pub async fn execute(
        mut self,
        client: &Client,
        declared: &mut Declared,
        deployed: &Deployed,
    ) -> Result<Built, Failure> {
        let mut result = Built::default();
        for Planned { namespace, build, step, .. } in &self.builds {
            match step {
                Step::Build => check_context(build)?,
                Step::Reuse(digest) => declared.use_built(namespace, &build.image, digest),
                Step::Keep => {}
            }
        }
        self.builds.retain(|planned| planned.step == Step::Build);
        if self.builds.is_empty() {
            return Ok(result);
        }
        let store = Arc::new(Store::create("wharf-build-")?);
        // All images are built before the first push, so that a failed build leaves the cluster as it is.
        let mut built: Vec<(&Planned, Vec<u8>, Option<Digest>)> = Vec::new();
        let mut bases = Vec::new();
        for planned in &self.builds {
            let (manifest, of_faster_job) =
                match built.iter().find(|(earlier, ..)| has_same_result(&earlier.build, &planned.build)) {
                    Some((_, manifest, of_faster_job)) => (manifest.clone(), of_faster_job.clone()),
                    None => (
                        self.build(client, &store, planned, &mut bases, &mut result.first_pushes).await?,
                        built_meanwhile(client, planned, self.request.wanted).await?,
                    ),
                };
            built.push((planned, manifest, of_faster_job));
        }
        for (Planned { namespace, build, inputs, facts, .. }, manifest, of_faster_job) in built {
            let name = name_in_cluster(namespace, &build.image)?;
            // Unknown inputs equal no others.
            let inputs = inputs.clone().unwrap_or_else(|| Digest::of(&manifest));
            let digest = match of_faster_job {
                Some(digest) => digest,
                None => push(&client.images(), &store, &name, manifest, Some(inputs)).await?,
            };
            declared.use_built(namespace, &build.image, &digest);
            let mut running = deployed.services.iter().map(|found| &found.service.spec.template);
            result
                .warnings
                .extend(running.find_map(|running| needless_restart(build, facts, &digest, running)));
        }
        Ok(result)
    }

    /// Returns the manifest of the new image. Each of its parts is then in the store or in the cluster. `bases` are the
    /// images that later builds name as contexts.
    async fn build<'a>(
        &'a self,
        client: &Client,
        store: &Arc<Store>,
        Planned { namespace, build, .. }: &Planned,
        bases: &mut Vec<(Vec<&'a Build>, BuiltImage)>,
        first_pushes: &mut Vec<FirstPush>,
    ) -> Result<Vec<u8>, Failure> {
        let (builder, name) = (self.builder(build).await?, name_in_cluster(namespace, &build.image)?);
        say(format_args!("building {} with {}", build.image.bold(), builder.program()));
        let own = tempfile::tempdir_in(store.path()).or_fail("cannot create a temporary folder")?;
        let all = || self.builds.iter().map(|other| &other.build);
        let same = Vec::from_iter(all().filter(|other| has_same_result(other, build)));
        let is_base = same.iter().any(|base| all().any(|later| later.builds_on(base)));
        let mut local = build.clone();
        // Another job on the same engine can move the name of a base.
        for (named, image) in bases.iter() {
            named.iter().for_each(|base| local.rename_base(base, image.reference()));
        }
        // Scripts go on to use the other names with `docker push` or `compose push`.
        let others = same.iter().flat_map(|other| other.published.iter().chain(&other.tags));
        local
            .options
            .extend(others.filter(|name| **name != tagged(&build.image)).map(|name| format!("--tag={name}")));
        let image = builder.build(&local, own.path(), self.request.is_quiet || is_quiet()).await?;
        let way = Way::of(builder, build, &image, self.request.defers_first_pushes);
        let partial = match &way {
            Way::Known(manifest) => {
                has_parts(&client.images(), &name, manifest).await.then(|| manifest.clone())
            }
            Way::Changes(kind) => {
                let export = changes::export((builder, *kind), &image, store, client.images(), &name);
                Box::pin(export).await.inspect(|_| exported::note_push(&build.image))
            }
            Way::Whole | Way::WholeBeforeFirstPush => None,
        };
        let manifest = match partial {
            Some(manifest) => manifest,
            None => load_only(store, &builder.export(build, &image, own.path()).await?, &name)?,
        };
        exported::remember(&build.image, &image.id, &manifest);
        if is_base {
            bases.push((same, image));
        } else if way == Way::WholeBeforeFirstPush {
            first_pushes.push(FirstPush {
                builder,
                image: image.untagged(),
                names: (build.image.clone(), name),
            });
        }
        Ok(manifest)
    }
}

/// Returns the image that another job has pushed for the same inputs during a build. With it, this job joins that release.
async fn built_meanwhile(
    client: &Client,
    Planned { namespace, build, inputs, facts, .. }: &Planned,
    wanted: Wanted,
) -> Result<Option<Digest>, Failure> {
    let may_take = may_reuse(build, facts) && facts.same.is_none() && wanted != Wanted::Tagged;
    let Some(inputs) = inputs.as_ref().filter(|_| may_take) else { return Ok(None) };
    let found = find_build(client, &name_in_cluster(namespace, &build.image)?, inputs).await?;
    Ok(found.digest.and_then(|text| text.parse().ok()))
}

/// The way in which an image leaves its builder.
#[derive(PartialEq, Eq)]
enum Way {
    /// The image was exported before, with this manifest.
    Known(Vec<u8>),
    Changes(StoreKind),
    Whole,
    WholeBeforeFirstPush,
}

impl Way {
    fn of(builder: Builder, build: &Build, image: &BuiltImage, defers_first_push: bool) -> Way {
        let Some(Export { id, manifest, was_large_change }) = exported::find(&build.image) else {
            return Way::Whole;
        };
        match StoreKind::of(builder, &manifest) {
            _ if id == image.id => Way::Known(manifest),
            Some(StoreKind::Classic | StoreKind::Containers) if was_large_change => Way::Whole,
            Some(StoreKind::Classic) if defers_first_push && is_slow_to_push(&build.image, &manifest) => {
                Way::WholeBeforeFirstPush
            }
            Some(kind) => Way::Changes(kind),
            None => Way::Whole,
        }
    }
}

fn has_same_result(one: &Build, other: &Build) -> bool {
    let Build {
        service: _,
        image: _,
        published: _,
        tags: _,
        is_always_built: _,
        is_reused: _,
        at: _,
        context,
        dockerfile,
        args,
        options,
        environment,
    } = one;
    (context, dockerfile, args, options, environment)
        == (&other.context, &other.dockerfile, &other.args, &other.options, &other.environment)
}

fn check_context(build: &Build) -> Result<(), Failure> {
    let (context, at) = (Path::new(&build.context), &build.at);
    if context.is_absolute() && !context.is_dir() {
        let message = format!("cannot build the image of service {}; nothing was changed", build.service);
        let cause = format!("{}:{}: the context {} is not a folder", at.source_name, at.line, build.context);
        return Err(Failure::new(message)
            .because(cause)
            .help("--no-build uses images that were pushed before"));
    }
    Ok(())
}
