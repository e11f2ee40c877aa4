//! Compares wharf with the program docker-compose: its help, and its reading of the project's own Compose files.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

/// Returns whether the comparison passes, and its output.
fn compare(wharf: &Path, arguments: &[&str]) -> (bool, String) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(folder.join("scenario"));
    let output = command.current_dir(folder).args(["compare", "--wharf"]).arg(wharf).args(arguments).output();
    let output = output.expect("the script can be started");
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Returns the lines of Docker's help for a command.
fn docker_help(verb: &[&str]) -> Vec<String> {
    let program = std::env::var("DOCKER_COMPOSE").unwrap_or_else(|_| "docker-compose".to_owned());
    let output =
        Command::new(program).args(verb).arg("--help").output().expect("docker-compose is installed");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Returns the short and long options in a help text, each with whether it takes a value.
fn options(help: &[String]) -> Vec<(&str, bool)> {
    let starts = |line: &&String| line.starts_with("  -") || line.starts_with("      --");
    let columns = help.iter().filter(starts).filter_map(|line| line.trim_start().split("  ").next());
    let words =
        columns.map(|column| Vec::from_iter(column.split([' ', ',']).filter(|word| !word.is_empty())));
    words
        .flat_map(|words| {
            let has_value = words.last().is_some_and(|last| !last.starts_with('-'));
            words.into_iter().filter(|word| word.starts_with('-')).map(move |option| (option, has_value))
        })
        .collect()
}

/// Returns what is wrong with wharf's answer to these words of Docker. A refusal with a reason is right.
fn fault(words: &[&str], has_value: bool) -> Option<String> {
    let output = Command::new(tests::program()).arg("compose").args(words).arg("--help").output();
    let output = output.expect("wharf can be started");
    let error = String::from_utf8_lossy(&output.stderr);
    let is_right = match error.contains("unexpected argument") || error.contains("unrecognized subcommand") {
        true => error.contains("tip: ") && !error.contains("similar") && !error.contains("omit"),
        // An option with a value misses that, or takes `--help` for it.
        false => output.status.success() != has_value,
    };
    (!is_right).then(|| format!("{}: {error}", words.join(" ")))
}

mod needs_compose {
    use super::*;

    #[test]
    #[ignore = "Debian 12 has no docker-compose of version 2 or later: tests/run long"]
    fn translations_equal_the_output_of_docker_compose() {
        let wharf = tests::program();
        for (arguments, projects) in [(&["fixtures/compose"][..], 3), (&["fixtures", "applications"], 1)] {
            let (passes, output) = compare(&wharf, arguments);
            let summary = format!("{projects} equal, 0 different, 0 refused, 0 unreadable\n");
            assert!(passes && output.ends_with(&summary), "{output}");
        }

        // The comparison has to notice a wrong translation of each kind.
        let folder = tempfile::tempdir().expect("a folder");
        let wrong = folder.path().join("wharf");
        let changes =
            "s/application:3/a:4/; s/serve/s/; s/not.real/n/; s/9090/1/; s,/srv/other,/o,; s/dependsOn/d/";
        fs::write(&wrong, format!("#!/bin/sh\n'{}' \"$@\" | sed '{changes}'\n", wharf.display()))
            .expect("a script");
        fs::set_permissions(&wrong, fs::Permissions::from_mode(0o755)).expect("an executable script");
        let (passes, output) = compare(&wrong, &["fixtures/compose", "layers"]);
        let subjects = [
            "the image",
            "the command",
            "variable PASSWORD",
            "published ports",
            "path of /cache",
            "dependsOn",
        ];
        assert!(!passes && subjects.iter().all(|subject| output.contains(subject)), "{output}");
    }

    #[test]
    #[ignore = "Debian 12 has no docker-compose of version 2 or later: tests/run long"]
    fn each_command_and_option_of_docker_compose_is_accepted_or_refused_with_a_reason() {
        let help = docker_help(&[]);
        let listed = help
            .iter()
            .skip_while(|line| !line.ends_with("Commands:"))
            .filter_map(|line| line.strip_prefix("  "));
        let verbs =
            Vec::from_iter(listed.filter_map(|line| line.split(' ').next()).filter(|verb| !verb.is_empty()));
        let mut faults =
            Vec::from_iter(options(&help).into_iter().map(|(option, has_value)| fault(&[option], has_value)));
        for verb in &verbs {
            faults.push(fault(&[verb], false));
            let help = docker_help(&[verb]);
            faults.extend(
                options(&help).into_iter().map(|(option, has_value)| fault(&[verb, option], has_value)),
            );
        }
        assert!(verbs.len() > 30 && faults.len() > 300, "{verbs:?} have only {} words", faults.len());
        assert!(
            fault(&["up", "--unheard-of"], false).is_some() && fault(&["up", "--detach"], true).is_some()
        );
        assert_eq!(Vec::from_iter(faults.into_iter().flatten()).join("\n"), "");
    }
}
