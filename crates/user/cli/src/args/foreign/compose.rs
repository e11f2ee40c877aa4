//! The commands and options of `docker compose` that `wharf compose` refuses, with the reasons.
//!
//! A test walks the help of docker-compose, and fails for a word that is neither accepted nor listed here.

const OF_PARSER: &str =
    "it shows a step of Compose's own parser; `docker compose config` does that without an engine";

/// Commands, and the reason against them.
const VERBS: [(&[&str], &str); 5] = [
    (
        &["attach"],
        "nodes keep no input of a service's program; 'wharf compose logs -f' follows its output, and 'wharf compose \
         exec' opens a shell",
    ),
    (
        &["commit", "export"],
        "replicas on other nodes have other files; build the image from a Dockerfile, or copy files with 'wharf compose cp'",
    ),
    (&["bridge"], "it converts a project for Kubernetes; 'wharf compose convert' prints wharf's manifests"),
    (&["publish"], "it uploads the files to a registry, and needs no cluster; use `docker compose publish`"),
    (&["watch"], "wharf does not watch files; run 'wharf compose up -d --build' after a change"),
];

/// A command, its options, and the reason against them.
const OPTIONS: [(&str, &[&str], &str); 12] = [
    (
        "up",
        &["-w", "--watch"],
        "wharf does not watch files; run 'wharf compose up -d --build' after a change",
    ),
    ("build", &["--provenance", "--sbom"], "the cluster stores no attestations"),
    ("build", &["--check", "--print"], "it builds nothing, and needs no cluster; use `docker compose build`"),
    (
        "exec",
        &["--privileged"],
        "a command never gets more rights than the cluster has granted to its container; set `privileged` in the file",
    ),
    (
        "run",
        &["-p", "--publish"],
        "ports are published on all nodes, and only for services; add --name NAME, and use 'wharf port-forward NAME PORT'",
    ),
    (
        "run",
        &["--use-aliases"],
        "names lead only to the replicas of a service, so a single command gets no traffic",
    ),
    ("cp", &["--all"], "the container of 'wharf compose run' belongs to a job of its own; name that job"),
    (
        "stats",
        &["--format"],
        "the fields are those of a Docker engine; 'wharf top replicas -o json' prints wharf's",
    ),
    (
        "config",
        &["--hash"],
        "the cluster compares revisions instead; 'wharf compose --dry-run up' shows what would change",
    ),
    (
        "config",
        &["--resolve-image-digests", "--lock-image-digests"],
        "each deploy pins the digests in the cluster; 'wharf compose images' lists them",
    ),
    ("config", &["--no-normalize", "--no-path-resolution"], OF_PARSER),
    ("config", &["--variables"], OF_PARSER),
];

pub fn against_verb(verb: &str) -> Option<&'static str> {
    VERBS.iter().find(|(verbs, _)| verbs.contains(&verb)).map(|(_, reason)| *reason)
}

pub fn against_option(verb: &str, option: &str) -> Option<&'static str> {
    let is_meant = |(own, options, _): &&(&str, &[&str], &str)| *own == verb && options.contains(&option);
    OPTIONS.iter().find(is_meant).map(|(_, _, reason)| *reason)
}
