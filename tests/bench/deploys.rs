//! The time from a changed line of the test application until it serves, over SSH with 50 ms and 20 Mbit/s.
//!
//! wharf builds with an engine on the laptop. Docker Compose builds and runs on another engine, which it reaches
//! through the SSH server of wharf's host. The first deploys, which send everything, do not use the slow link.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use tests::{
    Hosts,
    application::compose::{BASE_IMAGE, PORT, Project, succeed},
    http::get_at,
    in_network_of,
    laptop::{HOME, Laptop},
};

use crate::swarm::daemon::Daemon;

/// Docker's containers must not write into the project, because wharf would deploy these files.
const OWN_DATA: &str = r#"{"services": {"order_queue": {"volumes": ["/data"]}}}"#;
const COMPOSE: &str = "docker-compose -f compose.yaml -f docker.yaml";
const PATIENCE: Duration = Duration::from_secs(40);

pub(crate) fn run(rounds: usize) -> Result<(), String> {
    let (project, local, remote) = (Project::copy(), Daemon::start(), Daemon::start());
    let (hosts, laptop) = (
        Hosts::unjoined(1),
        Laptop::new("ControlMaster auto\nControlPersist 10m\nControlPath /run/user/0/docker"),
    );
    laptop.rent(&hosts);
    hosts.host(1).sh(&format!("ln -s {} /run/docker.sock", remote.socket().display()));
    let sh = |script: &str| {
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(project.folder()).env("DOCKER_HOST", local.address());
        command.env("PATH", format!("{HOME}/bin:{}", std::env::var("PATH").unwrap_or_default()));
        let began = Instant::now();
        (succeed(command.envs([("HOME", HOME), ("XDG_RUNTIME_DIR", "/run/user/0")])), began.elapsed())
    };
    let [images, base] = [project.images(), project.base_files()].map(|path| path.display().to_string());
    let megabytes = std::env::var("WHARF_BALLAST_MB").unwrap_or_else(|_| "0".to_owned());
    let builder = *local.descendants().first().expect("dockerd runs");
    sh(&format!(
        "mkdir -p /run/user/0 /srv/base; head -c {megabytes}M /dev/zero >/srv/base/ballast
        printf 'FROM {BASE_IMAGE}\\nCOPY ballast /' >/srv/base/Dockerfile
        base() {{ docker import {base} {BASE_IMAGE}; docker build -q -t {BASE_IMAGE} /srv/base; }}
        base; wharf host add root@10.77.0.11; wharf image push -n shop {images}; wharf up -d
        export DOCKER_HOST={}; base; docker load -i {images}
        echo '{OWN_DATA}' >docker.yaml; {COMPOSE} up --wait
        rm -r /run/user/0/*; {}/../delay 25 0 20; ip netns attach laptop {builder}; ip link set near master lan up
        ip link set far netns laptop up; ip -n laptop address add 10.77.0.99/24 dev far",
        remote.address(), env!("CARGO_MANIFEST_DIR")
    ));
    let far = |command: &str| sh(&format!("ip netns exec laptop env {command}"));
    let engine = *remote.descendants().first().expect("dockerd runs");
    let with_docker = format!("DOCKER_HOST=ssh://root@10.77.0.11 {COMPOSE}");
    for command in ["wharf ps", "wharf ps -n shop", &format!("{with_docker} ps")] {
        println!("{command}: {:.0?}", Vec::from_iter((0..5).map(|_| far(command).1)));
    }
    for round in 1..=rounds {
        project.edit("web/app/web.py", "return \"healthy", &format!("return \"healthy{round}"));
        let new = &format!("healthy{round}");
        println!("wharf: {}", measure(Ipv4Addr::new(10, 77, 0, 11).into(), new, || far("wharf up -d")));
        let deploy = || far(&format!("{with_docker} up --build --wait"));
        println!(
            "Docker Compose: {}",
            in_network_of(engine.into(), || measure(Ipv4Addr::LOCALHOST.into(), new, deploy))
        );
    }
    // A new runner has another checkout, no cache of wharf or of the builder, and no open connection.
    sh("echo 'x-wharf: {builds: reuse}' >>compose.yaml");
    let on_new_runner = |_| {
        sh(&format!(
            "rm -rf /run/user/0/* {HOME}/.cache; find . -exec touch {{}} +; docker builder prune -af
            docker images --format '{{{{.Repository}}}}:{{{{.Tag}}}}' | grep shop | xargs -r docker rmi"
        ));
        let (output, took) = far("wharf up -d");
        assert!(!output.contains("building"), "{output}");
        took
    };
    println!("wharf, unchanged on a new runner: {:.1?}", Vec::from_iter((0..rounds).map(on_new_runner)));
    Ok(())
}

/// Sends up to 20 requests per second until a deploy has ended and its version serves.
fn measure(address: IpAddr, new: &str, deploy: impl FnOnce() -> (String, Duration) + Send) -> String {
    let count = |name| {
        fs::read_to_string(format!("/sys/class/net/near/statistics/{name}")).ok()?.trim().parse::<u64>().ok()
    };
    let bytes = || {
        ["rx_bytes", "tx_bytes"]
            .map(count)
            .into_iter()
            .sum::<Option<u64>>()
            .expect("the counters of the link")
    };
    let (began, before, mut serves, mut answers) = (Instant::now(), bytes(), None, Vec::new());
    let (output, took) = thread::scope(|scope| {
        let deploying = scope.spawn(deploy);
        while !deploying.is_finished() || serves.is_none() && began.elapsed() < PATIENCE {
            let answer = get_at(address, PORT, "/health");
            serves =
                serves.or(answer.as_ref().is_ok_and(|text| text.starts_with(new)).then(|| began.elapsed()));
            answers.push(answer.is_ok());
            thread::sleep(Duration::from_millis(50));
        }
        deploying.join().expect("the deploy succeeds")
    });
    eprint!("{output}");
    let (serves, failed) = (
        serves.map_or(format!("more than {PATIENCE:?}"), |it| format!("{it:.1?}")),
        answers.iter().filter(|it| !**it).count(),
    );
    format!(
        "serves after {serves}, ends after {took:.1?}, {} kB, {failed} of {} requests failed",
        (bytes() - before) / 1_000,
        answers.len()
    )
}
