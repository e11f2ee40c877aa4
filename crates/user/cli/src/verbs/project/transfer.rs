//! `wharf compose cp`: like `wharf cp`, with Docker's choice of replicas and its tar archives in pipes.

use std::{io, path::Path, time::Instant};

use super::{Project, containers, mounted};
use crate::{
    args::{
        compose::{self as grammar, State},
        target::Target,
    },
    exit::{Code, Failure, OrFail as _},
    verbs::containers::cp::{self, Container},
};

pub(super) async fn cp(mut project: Project, args: grammar::Cp) -> Result<Code, Failure> {
    let (source, destination) = (&args.paths.source, &args.paths.destination);
    let (is_upload, (name, path), local) = match (in_container(source), in_container(destination)) {
        (Some(inside), None) => (false, inside, destination),
        (None, Some(inside)) => (true, inside, source),
        _ => return cp::run(&mut project.client, &project.global, args.paths).await,
    };
    let (target, sidecar) = project.resolve(args.index.of(grammar::read_slot(name).map_err(Failure::new)?));
    let mut all = project.find(&target).map(|(found, _)| containers::of(found)).unwrap_or_default();
    all.retain(|container| container.replica.is_some_and(|replica| replica.observed.is_some()));
    all.retain(|container| !matches!(container.state, State::Dead | State::Removing | State::Paused));
    all.sort_by_key(|container| (!is_upload && container.state != State::Running, container.slot));
    let mut slots = Vec::from_iter(all.iter().map(|container| Some(container.slot)));
    slots.dedup();
    slots.truncate(if is_upload { usize::MAX } else { 1 });
    if target.slot.is_some() || slots.is_empty() {
        slots = vec![target.slot];
    }
    if local == "-" && slots.len() > 1 {
        return Err(Failure::new("the standard input can be copied to only one replica")
            .help("choose it with --index"));
    }
    // Under Docker, relative paths begin at the root.
    let path = format!("/{}", path.trim_start_matches('/'));
    let (client, local) = (&mut project.client, Path::new(local));
    let began = Instant::now();
    for &slot in &slots {
        let name = args.paths.container.clone().or(sidecar.clone());
        let container =
            Container::of(client, &project.global, Target { slot, ..target.clone() }, name).await?;
        match (is_upload, local == Path::new("-")) {
            (true, true) => container.unpack_input(client, &path).await?,
            (true, false) if args.follow_link && local.is_symlink() => {
                let named = if container.is_folder(client, &path).await? {
                    Path::new(&path).join(local.file_name().unwrap_or_default())
                } else {
                    path.clone().into()
                };
                container
                    .copy_in(
                        client,
                        &local.canonicalize().or_cannot("read", local)?,
                        &named.to_string_lossy(),
                    )
                    .await?;
            }
            (true, false) => container.copy_in(client, local, &path).await?,
            (false, true) => {
                let print = |mut archive| io::copy(&mut archive, &mut io::stdout().lock());
                container
                    .read_archive(client, &path, print)
                    .await?
                    .or_fail("the output cannot be written")?;
            }
            (false, false) if args.follow_link => {
                return Err(Failure::new("nodes follow no links in a copied path")
                    .help("name the target of the link"));
            }
            (false, false) => container.copy_out(client, &path, local.to_owned()).await?,
        }
    }
    if !is_upload {
        mounted::record_fetch(&mut project, &Target { slot: slots[0], ..target }, &path, local, began).await;
    }
    Ok(Code::Done)
}

/// Splits `SERVICE:PATH`. A path that begins with a dot or a slash is always local.
fn in_container(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|(_, path)| !text.starts_with(['.', '/']) && !path.is_empty())
}
