//! The commands of the scripts that concern releases.
//!
//! ```text
//! release #1 c1 [atomic] [prune=old] [knows=7] of web say=1 + worker    applies commit c1 as a release
//! take-back #1 web          undoes the last release of a service
//! releases                  discards the output so far, and prints the releases and the services
//! ```

use manager::Request;
use model::{Atomic, Commit, Millis, Release, ReleaseOptions, Timestamp};

use crate::{
    script::{Script, read_object},
    spec::key,
};

pub(crate) fn request(verb: &str, words: &[&str]) -> Option<Request> {
    Some(match (verb, words) {
        ("take-back", [service]) => {
            Request::UndoRelease { service: key(service), options: Default::default() }
        }
        ("release", [commit, rest @ ..]) => {
            let (options, declared) = rest.split_at(rest.iter().position(|word| *word == "of")? + 1);
            let value = |name: &str| options.iter().find_map(|word| word.strip_prefix(name));
            let atomic = value("atomic").map(|_| Atomic {
                timeout: Millis::from_secs(60),
                pruned_services: Vec::from_iter(value("prune=").map(key)),
                pruned_sets: Vec::new(),
            });
            let commit = Some(Commit { id: (*commit).to_owned(), at: Timestamp(0), subject: String::new() });
            Request::Release {
                declarations: declared.split(|word| *word == "+").map(read_object).collect(),
                options: ReleaseOptions { commit, atomic },
                newest_known: value("knows=").map(|number| number.parse().unwrap()),
            }
        }
        _ => return None,
    })
}

pub(crate) fn described(release: &Release) -> String {
    let commit = &release.options.commit.as_ref().unwrap().id;
    let line =
        format!("release {} of {commit} is {}: {}", release.number, release.state.as_str(), release.reason());
    line.trim_end_matches(": ").to_owned()
}

#[test]
fn a_busy_namespace_loses_only_its_own_oldest_releases() {
    let mut script = Script::new();
    for line in [
        "install 1 level 24",
        "tick 30",
        "hello n1 level=24",
        "release #100 other of web in=blog",
        "obey",
        "tick 3",
    ] {
        script.line(line, "setup");
    }
    for number in 1..=60 {
        script.line(&format!("release #{number} c{number} of web say={number}"), "releases");
    }
    script.line("releases", "list");
    let listed = script.cluster.printer.take();
    let has = ["other", "c10", "c11", "c60"].map(|commit| listed.contains(&format!("of {commit} is")));
    assert_eq!(has, [true, false, true, true], "{listed}");
}
