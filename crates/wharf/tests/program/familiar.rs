//! Commands of other tools have the same effect as their equivalents in the manual.

use std::process::Command;

use crate::{
    PROGRAM, command, ended,
    logs::line,
    server::{Fake, MANIFEST, Script, completed, service},
};

const MANUAL: &str = include_str!("../../../../deploy/reference/commands.md");

/// These wait for a terminal, an editor or connections, or create names of their own.
const INTERACTIVE: [&str; 4] = ["wharf edit", "wharf exec", "wharf run", "wharf port-forward"];

fn with_samples(text: &str) -> String {
    let samples = [
        ("SERVICE", "web"),
        ("REPLICA", "web.1"),
        ("NODE", "host-1"),
        ("FILE", "web.yaml"),
        ("FOLDER", "."),
        ("IMAGE", "app:2"),
        ("REGISTRY", "ghcr.io"),
        ("NAME", "prod"),
        ("KEY", "MODE"),
        ("VALUE", "fast"),
        ("N", "3"),
    ];
    samples.iter().fold(text.to_owned(), |text, (placeholder, sample)| text.replace(placeholder, sample))
}

#[test]
fn familiar_commands_do_the_same_as_their_equivalents() {
    let services = vec![service("default", completed())];
    let fake = Fake::start(Script { services, lines: vec![line(1, 10, "hello")], ..Script::default() });
    std::fs::write(fake.folder().join("web.yaml"), MANIFEST).expect("a manifest");
    let run = |words: &[&str]| {
        let mut command: Command = command(&fake.socket(), words);
        ended(command.current_dir(fake.folder()).output().expect("the program runs"))
    };
    let mut compared = 0;
    for row in MANUAL.lines().filter(|line| line.starts_with("| `wharf ")) {
        let commands: Vec<String> = row.split('`').skip(1).step_by(2).map(with_samples).collect();
        if INTERACTIVE.iter().any(|verb| commands[0].starts_with(verb)) {
            continue;
        }
        let mut ours = None;
        for theirs in &commands[1..] {
            let familiar = run(&theirs.split(' ').skip(1).collect::<Vec<_>>());
            // The unit tests of the program check the hints in such errors.
            if familiar.stderr.contains("try '--help'") {
                continue;
            }
            let ours = ours.get_or_insert_with(|| run(&commands[0].split(' ').skip(1).collect::<Vec<_>>()));
            let results = [&familiar, &*ours].map(|ended| (ended.code, &ended.stdout, &ended.stderr));
            assert_eq!(results[0], results[1], "{PROGRAM}: {theirs} and {}", commands[0]);
            compared += 1;
        }
    }
    assert!(compared > 20, "only {compared} were compared");
    fake.stop();
}
