//! Builds the images of Compose projects on this host, and pushes them into the cluster.
//!
//! The builder's cache returns the same image for an unchanged context, so its digest stays, and the
//! services do not change. Dropping the future of [`push_all`] stops the builder and removes all temporary files.

use std::{path::Path, sync::Arc};

use client::{
    Client, nodes,
    query::{self, StatusQuery},
};
use compose::Build;
use model::PushedName;
use owo_colors::OwoColorize;

use super::{
    builder::{Builder, tagged},
    changes,
    exported::{self, Export},
    push::{has_parts, load_only, name_in_cluster, push},
    store::Store,
};
use crate::{
    exit::{Code, Failure, OrFail as _},
    manifests::Input,
    output::{is_quiet, say},
    signals,
};

pub async fn push_all(client: &Client, input: &Input) -> Result<(), Failure> {
    push_builds(client, input).await?;
    super::files::push_all(client, input).await
}

/// Runs builds until Ctrl-C or SIGTERM.
pub async fn interruptible(builds: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let interrupted = || Failure::new("interrupted; no service was changed").code(Code::Interrupted);
    signals::with_cleanup(builds).await?.ok_or_else(interrupted)?
}

/// Pushes the image that a build has left on this host to the registry in its published name.
pub async fn publish(build: &Build, name: &str) -> Result<(), Failure> {
    say(format_args!("pushing {}", name.bold()));
    Builder::find(&build.service).await?.publish(build, name).await
}

pub async fn push_builds(client: &Client, input: &Input) -> Result<(), Failure> {
    let Some((_, first)) = input.builds().next() else { return Ok(()) };
    input.builds().try_for_each(|(_, build)| check_context(build))?;
    let builder = Builder::find(&first.service).await?;
    nodes::wait_until_known(client).await?;
    let nodes = query::status(&mut client.clone(), StatusQuery::nodes()).await?.nodes;
    let of_nodes = Vec::from_iter(nodes.iter().map(|it| it.node.info.platform.architecture()));
    let store = Arc::new(Store::create("wharf-build-")?);
    // All images are built before the first push, so that a failed build leaves the cluster as it is.
    let mut built: Vec<(&Build, PushedName, Vec<u8>)> = Vec::new();
    for (namespace, build) in input.builds() {
        let name = name_in_cluster(namespace, &build.image)?;
        let manifest = match built.iter().find(|(earlier, ..)| has_same_result(earlier, build)) {
            Some((.., manifest)) => manifest.clone(),
            None => {
                say(format_args!("building {} with {}", build.image.bold(), builder.program()));
                let own = tempfile::tempdir_in(store.path()).or_fail("cannot create a temporary folder")?;
                let mut for_nodes = build.clone();
                for_nodes.options.extend(platform_option(&build.options, std::env::consts::ARCH, &of_nodes));
                // Scripts go on to use these names with `docker push` or `compose push`.
                let same = input.builds().filter(|(_, other)| has_same_result(other, build));
                let published = same.filter_map(|(_, other)| other.published.as_ref());
                let others = published.filter(|name| **name != tagged(&build.image));
                for_nodes.options.extend(others.map(|name| format!("--tag={name}")));
                for_nodes.options.extend((input.hides_builds && !is_quiet()).then(|| "--quiet".to_owned()));
                let id = builder.build(&for_nodes, own.path()).await?;
                let partial = match exported::find(&build.image) {
                    Some(Export { id: last, manifest, .. }) if last == id => {
                        has_parts(&client.images(), &name, &manifest).await.then_some(manifest)
                    }
                    Some(last) if !last.was_large_change && changes::has_same_form(&last.manifest) => {
                        Box::pin(changes::export(builder, &id, &store, client.images(), &name)).await
                    }
                    Some(_) | None => None,
                };
                let manifest = match partial {
                    Some(manifest) => manifest,
                    None => load_only(&store, &builder.export(build, &id, own.path()).await?, &name)?,
                };
                exported::remember(&build.image, &id, &manifest);
                manifest
            }
        };
        built.push((build, name, manifest));
    }
    for (_, name, manifest) in built {
        push(&client.images(), &store, &name, manifest).await?;
    }
    Ok(())
}

/// Chooses the most common architecture of the nodes, unless the file names one, or a node has that of this machine.
fn platform_option(options: &[String], processor: &str, of_nodes: &[&str]) -> Option<String> {
    let own = if processor == "aarch64" { "arm64" } else { "amd64" };
    let is_chosen = of_nodes.contains(&own) || options.iter().any(|it| it.starts_with("--platform"));
    let common = of_nodes.iter().max_by_key(|one| of_nodes.iter().filter(|other| other == one).count());
    common.filter(|_| !is_chosen).map(|it| format!("--platform=linux/{it}"))
}

fn has_same_result(one: &Build, other: &Build) -> bool {
    let Build {
        service: _,
        image: _,
        published: _,
        is_always_built: _,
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

#[cfg(test)]
mod tests {
    use super::platform_option;

    #[test]
    fn an_arm_laptop_builds_for_the_nodes_unless_the_file_chooses() {
        assert_eq!(platform_option(&[], "aarch64", &["amd64"]).as_deref(), Some("--platform=linux/amd64"));
        assert_eq!(platform_option(&[], "aarch64", &["amd64", "arm64"]), None);
        assert_eq!(platform_option(&["--platform=linux/arm64".to_owned()], "aarch64", &["amd64"]), None);
    }
}
