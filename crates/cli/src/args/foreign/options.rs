//! Options of other tools that do not exist here, and what to do instead.

/// A command, its options that are not accepted, and the advice about them.
const OPTIONS: [(&str, &[&str], &str); 24] = [
    ("apply", &["-k", "--kustomize"], "use 'kustomize build FOLDER | wharf apply -f -'"),
    ("apply", &["-o", "--output"], "use 'wharf diff -f FILE -o json' before, or 'wharf get' afterwards"),
    ("apply", &["--prune"], "delete objects that have no manifest any more with 'wharf delete'"),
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
    ("run", &["--build"], "omit it: only a service that runs keeps its image, until 'wharf up'"),
    ("run", &["--service-ports"], "omit it: only services publish ports"),
    ("up", &["--force-recreate"], "omit it, and use 'wharf restart SERVICE' afterwards"),
    ("logs", &["--no-color"], "omit it: only terminals get colours, and none with NO_COLOR=1"),
    ("up", &["--no-deps", "--no-recreate"], "omit it: services that have not changed are left alone"),
    ("up", &["--scale"], "omit it, and use 'wharf scale SERVICE N' afterwards"),
    ("down", &["--remove-orphans"], "omit it, and delete other services with 'wharf delete SERVICE'"),
    ("down", &["--rmi"], "omit it, and use 'wharf image prune' afterwards"),
    (
        "config",
        &["-f", "--format", "--profile", "--env-file"],
        "print a Compose project with 'wharf convert'",
    ),
    ("config", &["--services", "--volumes", "--images"], "use 'wharf convert -o name'"),
    ("ps", &["-f", "--file"], "use 'wharf compose -f FILE ps'"),
    ("exec", &["-T"], "omit it: there is a terminal only with -t"),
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
