//! The commands of `wharf compose` that list things: `ps`, `top`, `stats`, `port`, `images`, `volumes` and `ls`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use clap::ValueEnum as _;
use client::{
    Client, display,
    query::{self, StatusQuery},
    text::lines,
    volumes,
};
use deploy_planner::Origin;
use model::{ContainerObserved, Port, Timestamp};
use serde_json::{Value as Json, json};

use super::{
    Project,
    containers::{self, Container},
};
use crate::{
    args::{
        self, Global, Kind, ListOptions, Output, SelectedObjects, Stale, TopKind,
        compose::{self as grammar, State},
        target::Target,
    },
    exit::{Code, Failure},
    output::{
        clock::Clock,
        eprint, print,
        records::Format,
        tables::{self, Width},
    },
    verbs::{self, inspect::top},
};

pub(super) async fn ps(mut project: Project, args: grammar::Ps) -> Result<Code, Failure> {
    let targets = args.objects.names.iter().map(|name| grammar::read_slot(name));
    let targets = targets.collect::<Result<Vec<_>, _>>().map_err(Failure::new)?;
    if has_own_spelling(&args.objects, &targets) {
        let objects = SelectedObjects { all_namespaces: false, ..args.objects };
        return verbs::list(&project.global, Kind::Replicas, objects).await;
    }
    project.check_names(&targets).await?;
    let states = [args.status, args.filter].concat();
    let mut listed = named_containers(&project, &targets);
    if states.is_empty() && !args.objects.all_namespaces {
        let unreported = listed.iter().filter(|container| container.state == State::Dead);
        for name in BTreeSet::from_iter(unreported.map(slot_name)) {
            eprint(&format!(
                "note: {name} may be running, but its node does not report it; --all lists it\n"
            ));
        }
    }
    listed.retain(|container| match states.is_empty() {
        true => {
            args.objects.all_namespaces
                || container.is_active() && container.service.service.run_of().is_none()
        }
        false => states.contains(&container.state),
    });
    listed.retain(|container| args.orphans || project.names.service(&container.member()).is_some());
    let text = match &args.format {
        _ if args.services => {
            lines(BTreeSet::from_iter(listed.iter().map(|container| service_name(&project, container))))
        }
        _ if project.global.quiet => lines(BTreeSet::from_iter(listed.iter().map(slot_name))),
        Some(format) => {
            let records = Vec::from_iter(listed.iter().map(|container| record(&project, container)));
            format
                .render(&records, &["Name", "Image", "Command", "Service", "RunningFor", "Status", "Ports"])?
        }
        None => {
            if crate::local_docker::has_ps_format() {
                eprint("note: Docker's `psFormat` does not apply; pass it with --format\n");
            }
            table(&project, &listed)
        }
    };
    print(&text).map(|()| Code::Done)
}

/// Whether a command line is one that only `wharf ps` accepts, and therefore has its output.
fn has_own_spelling(objects: &SelectedObjects, targets: &[Target]) -> bool {
    let SelectedObjects { names: _, selector, all_namespaces: _, list, watch, stale } = objects;
    let ListOptions { format, no_headers, sort_by } = list;
    let has_options = *watch || *no_headers || sort_by.is_some() || *stale != Stale::default();
    let is_qualified = |target: &Target| target.slot.is_some() || target.namespace.is_some();
    has_options
        || format.output != Output::Table
        || !selector.labels.is_empty()
        || targets.iter().any(is_qualified)
}

/// Returns the containers that have these names, or all for no names.
fn named_containers<'a>(project: &'a Project, targets: &[Target]) -> Vec<Container<'a>> {
    let mut all = Vec::from_iter(project.select(targets).into_iter().flat_map(containers::of));
    let wanted = Vec::from_iter(targets.iter().filter_map(|target| {
        let (found, sidecar) = project.find(target)?;
        Some(sidecar.unwrap_or_else(|| found.service.key.name.clone()))
    }));
    all.retain(|container| targets.is_empty() || wanted.contains(&container.member()));
    all
}

/// Returns the table of `wharf ps` with Docker's columns at its end, in which scripts look for names, `Up` and ports.
fn table(project: &Project, listed: &[Container<'_>]) -> String {
    let (present, gone): (Vec<_>, Vec<_>) = listed.iter().partition(|container| container.replica.is_some());
    let replicas = Vec::from_iter(present.iter().filter_map(|container| container.replica));
    let mut table = tables::replicas(&replicas, &Clock::at(project.now), Width::Normal);
    for container in &gone {
        let state = if container.exit_code == Some(0) { "completed" } else { "failed" };
        table.push([slot_name(container), container.service.service.revision.to_string(), state.to_owned()]);
    }
    let rows = || present.iter().chain(&gone);
    table
        .with_column("CONTAINER", rows().map(|container| docker_name(project, container)))
        .with_column("IMAGE", rows().map(|container| container.spec.image.reference.clone()))
        .with_column("STATUS", rows().map(|container| status(container, project.now)))
        .with_column("PORTS", rows().map(|container| ports(container)))
        .to_string()
}

fn slot_name(container: &Container<'_>) -> String {
    format!("{}.{}", container.service.service.key, container.slot)
}

fn service_name(project: &Project, container: &Container<'_>) -> String {
    let member = container.member();
    project.names.service(&member).unwrap_or(member.as_str()).to_owned()
}

/// Returns the name of a container under Docker.
fn docker_name(project: &Project, container: &Container<'_>) -> String {
    if container.service.service.run_of().is_some() {
        return format!("{}-{}", project.names.project(), container.service.service.key.name);
    }
    project.names.full(&container.member(), container.slot)
}

/// Returns Docker's description of a state, such as `Up 5m (healthy)`.
fn status(container: &Container<'_>, now: Timestamp) -> String {
    let age = container.since.map(|since| format!(" {}", Clock::at(now).age(since))).unwrap_or_default();
    let ago = if age.is_empty() { String::new() } else { format!("{age} ago") };
    let code = container.exit_code.unwrap_or_default();
    match (container.state, container.health(now)) {
        (State::Running, "") => format!("Up{age}"),
        (State::Running, "starting") => format!("Up{age} (health: starting)"),
        (State::Running, health) => format!("Up{age} ({health})"),
        (State::Paused, _) => format!("Up{age} (Paused)"),
        (State::Restarting, _) => format!("Restarting ({code}){ago}"),
        (State::Exited, _) => format!("Exited ({code}){ago}"),
        (State::Created, _) => "Created".to_owned(),
        (State::Removing, _) => "Removal In Progress".to_owned(),
        (State::Dead, _) => "Dead (its node does not report it)".to_owned(),
    }
}

fn state_name(state: State) -> String {
    state.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Iterates over the published ports of a container's replica, each with its address and its number on the nodes.
fn published<'a>(container: &Container<'a>) -> impl Iterator<Item = (&'a Port, String, u16)> + use<'a> {
    let ports = container.service.service.spec.template.ports.iter();
    ports.filter_map(|port| Some((port, host(port), port.publish?)))
}

/// Returns a text such as `0.0.0.0:8080->80/tcp, 9000-9005/udp`.
fn ports(container: &Container<'_>) -> String {
    let range = |ports: RangeInclusive<u16>| match ports.len() {
        1 => ports.start().to_string(),
        _ => format!("{}-{}", ports.start(), ports.end()),
    };
    let text = |port: &Port| {
        let outside = port.published().map(|numbers| format!("{}:{}->", host(port), range(numbers)));
        format!("{}{}/{}", outside.unwrap_or_default(), range(port.numbers()), port.protocol)
    };
    let open = container.service.service.spec.template.ports.iter().filter(|_| container.is_active());
    Vec::from_iter(open.map(text)).join(", ")
}

fn host(port: &Port) -> String {
    port.address.map_or("0.0.0.0".to_owned(), display::host)
}

/// Returns the fields that `docker compose ps --format` has.
fn record(project: &Project, container: &Container<'_>) -> Json {
    let (name, spec) = (docker_name(project, container), container.spec);
    let created =
        container.replica.map_or(container.service.service.created_at, |view| view.replica.created_at);
    let publishers = container.service.service.spec.template.ports.iter().map(|port| {
        json!({
            "URL": port.publish.map(|_| host(port)).unwrap_or_default(),
            "TargetPort": port.port,
            "PublishedPort": port.publish.unwrap_or(0),
            "Protocol": port.protocol.to_string(),
        })
    });
    let labels = container.service.service.labels.iter().map(|(key, value)| format!("{key}={value}"));
    let labels = labels.chain([
        format!("com.docker.compose.container-number={}", container.slot),
        format!("com.docker.compose.project={}", project.names.project()),
        format!("com.docker.compose.service={}", service_name(project, container)),
    ]);
    let words = spec.command.iter().chain(&spec.args).flatten().cloned();
    json!({
        "Command": Vec::from_iter(words).join(" "),
        "CreatedAt": display::utc(created),
        "ExitCode": container.exit_code.filter(|_| container.state != State::Running).unwrap_or_default(),
        "Health": container.health(project.now),
        "ID": slot_name(container),
        "Image": spec.image.reference,
        "Labels": Vec::from_iter(labels).join(","),
        "Name": name,
        "Names": name,
        "Ports": ports(container),
        "Project": project.names.project(),
        "Publishers": Vec::from_iter(publishers),
        "RunningFor": format!("{} ago", Clock::at(project.now).age(created)),
        "Service": service_name(project, container),
        "State": state_name(container.state),
        "Status": status(container, project.now),
    })
}

pub(super) async fn top(mut project: Project, args: grammar::Services) -> Result<Code, Failure> {
    project.check_names(&args.named).await?;
    let process = |container: Container<'_>| {
        let mut record = record(&project, &container);
        record["PID"] = container.observed().and_then(ContainerObserved::pid)?.into();
        record["Node"] = container.replica?.node.clone().into();
        Some(record)
    };
    let records = Vec::from_iter(named_containers(&project, &args.named).into_iter().filter_map(process));
    if !records.is_empty() {
        print(&Format::Table.render(&records, &["Service", "ID", "Node", "PID", "Command"])?)?;
        eprint("note: nodes report only the main processes; `wharf compose exec SERVICE ps` lists all\n");
    }
    Ok(Code::Done)
}

pub(super) async fn stats(mut project: Project, args: grammar::Stats) -> Result<Code, Failure> {
    project.check_names(&args.services.named).await?;
    let only = project.select(&args.services.named).iter().map(|found| found.service.key.clone()).collect();
    let (kind, list) = (TopKind::Replicas, ListOptions::default());
    let args = args::Top {
        kind,
        name: None,
        since: None,
        all_namespaces: false,
        once: args.no_stream,
        list,
        only: Some(only),
    };
    top::run(&mut project.client, &project.global, args).await
}

pub(super) async fn port(mut project: Project, args: grammar::Port) -> Result<Code, Failure> {
    let target = args.index.of(args.target);
    project.check_names(std::slice::from_ref(&target)).await?;
    let all = named_containers(&project, std::slice::from_ref(&target));
    let mut running = all.iter().filter(|container| container.is_active());
    let container = running.find(|container| target.slot.is_none_or(|slot| slot == container.slot));
    let container =
        container.ok_or_else(|| Failure::new(format!("service {} is not running", target.service)))?;
    let is_meant =
        |port: &Port| port.protocol.to_string() == args.protocol && port.numbers().contains(&args.port);
    let Some((port, host, first)) = published(container).find(|(port, ..)| is_meant(port)) else {
        return Err(Failure::new(format!(
            "{} does not publish the port {}/{}",
            target.service, args.port, args.protocol
        )));
    };
    print(&format!("{host}:{}\n", first + (args.port - port.port))).map(|()| Code::Done)
}

pub(super) async fn images(mut project: Project, args: grammar::Listing) -> Result<Code, Failure> {
    project.check_names(&args.services.named).await?;
    let record = |container: Container<'_>| {
        let image = &container.spec.image;
        let name = image.reference.split('@').next().unwrap_or_default();
        let (repository, tag) =
            name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"));
        let id = image.digest.as_ref().map(|digest| digest.hex().to_string());
        let platform = image.platforms.to_string();
        json!({ "ID": id, "ContainerName": docker_name(&project, &container), "Repository": repository, "Tag": tag, "Platform": platform })
    };
    let records = Vec::from_iter(named_containers(&project, &args.services.named).into_iter().map(record));
    print_array(
        &project.global,
        &args.format,
        &records,
        "ID",
        &["ContainerName", "Repository", "Tag", "Platform", "ID"],
    )
}

pub(super) async fn volumes(mut project: Project, args: grammar::Listing) -> Result<Code, Failure> {
    let named = &args.services.named;
    project.check_names(named).await?;
    let mut all = volumes::list(&mut project.client, Some(&project.global.namespace)).await?.volumes;
    let used = Vec::from_iter(
        project.select(named).into_iter().flat_map(|found| found.service.spec.template.volumes()),
    );
    all.retain(|found| named.is_empty() || used.contains(&&found.volume.key.name));
    let record = |found: &volumes::VolumeView| json!({ "Driver": "local", "Name": found.volume.key.to_string(), "Node": found.node });
    let records = Vec::from_iter(all.iter().map(record));
    match args.format {
        Format::Json if !project.global.quiet => {
            print(&Format::Json.render(&records, &[])?).map(|()| Code::Done)
        }
        format => print_array(&project.global, &format, &records, "Name", &["Driver", "Name", "Node"]),
    }
}

pub(super) async fn projects(
    client: &mut Client,
    global: &Global,
    args: grammar::Projects,
) -> Result<Code, Failure> {
    let services = query::status(client, StatusQuery::all()).await?.services;
    let mut projects: BTreeMap<_, (String, Vec<Container<'_>>)> = BTreeMap::new();
    for (found, origin) in services.iter().filter_map(|found| Some((found, Origin::of(&found.service)?))) {
        let entry = projects.entry((origin.project, &found.service.key.namespace)).or_default();
        entry.0 = origin.folder.display().to_string();
        entry
            .1
            .extend(containers::of(found).into_iter().filter(|container| args.all || container.is_active()));
    }
    projects.retain(|(name, _), (_, listed)| {
        !listed.is_empty() && name.contains(args.filter.as_deref().unwrap_or_default())
    });
    let records = projects.into_iter().map(|((name, namespace), (folder, listed))| {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        listed.iter().for_each(|container| *counts.entry(state_name(container.state)).or_default() += 1);
        let status =
            Vec::from_iter(counts.iter().map(|(state, count)| format!("{state}({count})"))).join(", ");
        json!({ "Name": name, "Status": status, "Folder": folder, "Namespace": namespace.as_str() })
    });
    print_array(
        global,
        &args.format,
        &Vec::from_iter(records),
        "Name",
        &["Name", "Status", "Folder", "Namespace"],
    )
}

/// Prints records whose JSON is one array under Docker. `--quiet` prints only their `id`.
fn print_array(
    global: &Global,
    format: &Format,
    records: &[Json],
    id: &str,
    usual: &[&str],
) -> Result<Code, Failure> {
    print(&match format {
        _ if global.quiet => lines(BTreeSet::from_iter(
            records.iter().filter_map(|record| Some(record[id].as_str()?.to_owned())),
        )),
        Format::Json => format!("{}\n", Json::from(records)),
        Format::Table | Format::Columns(_) | Format::Lines(_) => format.render(records, usual)?,
    })?;
    Ok(Code::Done)
}
