//! Options of other tools that do not exist here, and what to do instead.

/// A command, its options that are not accepted, and the advice about them.
const OPTIONS: [(&str, &[&str], &str); 17] = [
    ("apply", &["-k", "--kustomize"], "use 'kustomize build FOLDER | wharf apply -f -'"),
    ("apply", &["-o", "--output"], "use 'wharf diff -f FILE -o json' before, or 'wharf get' afterwards"),
    ("apply", &["--force", "--server-side"], "omit it"),
    ("diff", &["-k", "--kustomize"], "use 'kustomize build FOLDER | wharf diff -f -'"),
    (
        "logs",
        &["--all-containers", "--prefix"],
        "omit it: all containers are included, and lines name their replica",
    ),
    (
        "cp",
        &["-r", "-a", "--recursive", "--archive"],
        "omit it: folders are copied with owners and permissions",
    ),
    ("delete", &["--grace-period"], "omit it: containers get the `stopGrace` of their manifest"),
    ("wait", &["-l", "--selector", "--all"], "name the services"),
    (
        "run",
        &["-d", "--detach", "-p", "--publish", "-v", "--volume"],
        "declare a service with 'wharf apply -f FILE'",
    ),
    ("run", &["--build", "--no-deps", "-T"], "use 'wharf compose run'"),
    ("logs", &["--no-color", "--no-log-prefix"], "use 'wharf compose logs'"),
    (
        "config",
        &["-f", "--format", "--profile", "--env-file"],
        "print a Compose project with 'wharf convert'",
    ),
    ("config", &["--services", "--volumes", "--images"], "use 'wharf compose config'"),
    ("ps", &["-f", "--file"], "use 'wharf compose -f FILE ps'"),
    ("exec", &["-T"], "use 'wharf compose exec', or -i to pass the standard input"),
    ("run", &["--name"], "omit it: the container is removed after the command"),
    ("run", &["--entrypoint"], "write the program after the image"),
];

/// Returns the advice about an option that was not accepted in this line.
pub fn advice(typed: &[String], option: &str) -> Option<&'static str> {
    let is_meant = |(command, options, _): &&(&str, &[&str], &str)| {
        typed.iter().any(|word| word == command) && options.contains(&option)
    };
    OPTIONS.iter().find(is_meant).map(|(_, _, advice)| *advice)
}
