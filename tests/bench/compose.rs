//! The time from one command until all services of the test application are healthy, beside Docker Compose.
//!
//! Both use the same Compose file, and the same Docker engine as their builder. A first round that is not counted builds
//! and unpacks the images. Each round starts with empty volumes, and ends with an order and an upload.

use std::{
    net::Ipv4Addr,
    process::Command,
    time::{Duration, Instant},
};

use tests::{
    Cluster,
    application::compose::{BASE_IMAGE, PORT, Project, succeed},
    http::get_at,
    in_network_of,
};

use crate::swarm::{self, daemon::Daemon};

pub(crate) fn run(rounds: usize) -> Result<(), String> {
    let version = Command::new("docker-compose").args(["version", "--short"]).output();
    let version = version.ok().filter(|_| swarm::is_installed());
    let version = version.ok_or("this needs Debian's docker.io, and docker-compose 2 or later in PATH")?;
    let (project, daemon, cluster) = (Project::copy(), Daemon::start(), Cluster::start());
    let run = |mut command: Command| {
        command.current_dir(project.folder()).env("DOCKER_HOST", daemon.address());
        let began = Instant::now();
        let output = succeed(&mut command);
        (began.elapsed(), output)
    };
    let program = |name: &str, args: &[&str]| {
        let mut command = Command::new(name);
        command.args(args);
        run(command).0
    };
    let [images, base] = [project.images(), project.base_files()].map(|path| path.display().to_string());
    program("docker", &["load", "--input", &images]);
    program("docker", &["import", &base, BASE_IMAGE]);
    cluster.ok(&["image", "push", "-n", "shop", &images]);
    let engine = *daemon.descendants().first().expect("dockerd runs");

    let with_docker = |options: &[&str]| {
        let took = program("docker-compose", &[&["up", "--wait"], options].concat());
        in_network_of(engine.into(), check_application);
        program("docker-compose", &["down", "--volumes"]);
        std::fs::remove_dir_all(project.folder().join("data")).expect("Docker has created the folder");
        took
    };
    let with_wharf = |options: &[&str]| {
        let (took, _) = run(cluster.command(&[&["compose", "up", "--wait"], options].concat()));
        check_application();
        run(cluster.command(&["down", "--volumes"]));
        took
    };
    println!("\nDocker Compose {}", String::from_utf8_lossy(&version.stdout).trim());
    println!("first round: wharf {:.1?}, Docker {:.1?}", with_wharf(&[]), with_docker(&[]));
    for (title, option) in [("without a build", "--no-build"), ("with a cached build", "--build")] {
        let (own, docker) = (0..rounds).map(|_| (with_wharf(&[option]), with_docker(&[option]))).unzip();
        println!("{title}: wharf {:.1?}, Docker {:.1?}", median(own), median(docker));
    }
    cluster.end();
    Ok(())
}

fn check_application() {
    for (path, expected) in
        [("/", "0 orders"), ("/order", "ordered"), ("/upload/a", "uploaded"), ("/uploads/a", "hello")]
    {
        assert_eq!(get_at(Ipv4Addr::LOCALHOST.into(), PORT, path).as_deref(), Ok(expected), "{path}");
    }
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}
