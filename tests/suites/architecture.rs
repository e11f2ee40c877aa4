//! Architecture rules that the compiler does not check: the allowed dependencies between crates, and the absence of
//! I/O, clocks, randomness and wire formats in crates that only make decisions.

mod warnings;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The folders of `crates`. A crate may depend on those of its own folder and of `shared`. The crates outside of the
/// folders combine them.
const GROUPS: [&str; 4] = ["user", "control", "node", "shared"];

/// Pure crates and modules: state machines and functions without side effects.
const PURE: &[&str] = &[
    "user/compose/src",
    "user/deploy_planner/src",
    "user/host_planner/src",
    "control/certificates/src",
    "control/consensus/src",
    "control/data_planner/src",
    "control/dns_planner/src",
    "control/manager/src",
    "control/notifications/src",
    "control/orchestrator/src",
    "control/problems/src",
    "control/scheduler/src",
    "node/agent_core/src",
    "node/dns_resolver/src/core",
    "node/proxy/src/core",
    "shared/backoff/src",
    "shared/database_files/src",
    "shared/image_name/src",
    "shared/manifest/src",
    "shared/model/src",
    "shared/oidc/src",
    "shared/store/src",
    "shared/subnet/src",
];

/// The only other crates that pure ones may use. They take types and formats from them.
const FOR_PURE_CRATES: [&str; 2] = ["error_chain", "trust"];

/// The crates that change a host, and know nothing about clusters.
const WITHOUT_MODEL: [&str; 6] = ["image", "log_files", "network", "restic", "runtime", "volumes"];

/// Names that must not occur in pure code, with the reason.
const FORBIDDEN: &[(&str, &str)] = &[
    ("tokio", "pure code has no threads and never waits"),
    ("prost", "the wire format belongs to `proto`"),
    ("tonic::", "the wire format belongs to `proto`"),
    ("SystemTime", "callers pass the time"),
    ("Instant", "callers pass the time"),
    ("thread_rng", "random choices use a seed from the caller"),
    ("rand::", "random choices use a seed from the caller"),
    ("std::fs", "pure code does no I/O"),
    ("std::net::Tcp", "pure code does no I/O"),
    ("std::thread", "pure code has no threads"),
    ("std::process", "pure code does no I/O"),
    ("Timestamp::now", "callers pass the time"),
    ("DateTime::now", "callers pass the time"),
    ("Zoned::now", "callers pass the time"),
    ("TimeZone::system", "the host's time zone differs between servers"),
    ("tz::db", "the host's time zone rules are files; use the bundled database"),
    ("std::env", "pure code does no I/O"),
];

fn crates() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates")
}

/// Returns the names before `.workspace` or ` =` in a section of a manifest.
fn section_names(manifest: &str, section: &str) -> BTreeSet<String> {
    let section = manifest.split(&format!("\n{section}\n")).nth(1).unwrap_or_default();
    let section = section.split("\n[").next().unwrap_or_default();
    let name = |line: &str| line.split(['.', ' ', '=']).next().unwrap_or_default().to_owned();
    section.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')).map(name).collect()
}

struct Crate {
    /// `None` outside of [`GROUPS`].
    group: Option<&'static str>,
    folder: PathBuf,
    /// The names of its normal dependencies.
    dependencies: BTreeSet<String>,
}

impl Crate {
    fn is_pure(&self) -> bool {
        PURE.iter().any(|sources| crates().join(sources) == self.folder.join("src"))
    }
}

/// Returns the crates of the workspace by their names.
fn workspace() -> BTreeMap<String, Crate> {
    let mut all = BTreeMap::new();
    for group in GROUPS.map(Some).into_iter().chain([None]) {
        for entry in fs::read_dir(crates().join(group.unwrap_or_default())).expect("a group") {
            let folder = entry.expect("an entry").path();
            let Ok(manifest) = fs::read_to_string(folder.join("Cargo.toml")) else { continue };
            let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
            assert!(
                manifest.contains(&format!("name = \"{name}\"")),
                "{name} has another name than its folder"
            );
            all.insert(
                name,
                Crate { group, folder, dependencies: section_names(&manifest, "[dependencies]") },
            );
        }
    }
    all
}

#[test]
fn dependencies_follow_the_folders() {
    let all = workspace();
    let ungrouped = Vec::from_iter(all.iter().filter(|(_, one)| one.group.is_none()).map(|(name, _)| name));
    assert_eq!(ungrouped, ["linux_commands", "sim", "wharf"], "a new crate belongs in one of {GROUPS:?}");
    let mut broken = Vec::new();
    for (name, user) in &all {
        for (used_name, used) in user.dependencies.iter().filter_map(|name| all.get_key_value(name)) {
            let reason = if user.group.is_some() && ![user.group, Some("shared")].contains(&used.group) {
                "it is in another folder"
            } else if user.is_pure() && !used.is_pure() && !FOR_PURE_CRATES.contains(&used_name.as_str()) {
                "it is not pure"
            } else if WITHOUT_MODEL.contains(&name.as_str()) && used_name == "model" {
                "it describes clusters"
            } else {
                continue;
            };
            broken.push(format!("{name} must not depend on {used_name}: {reason}"));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Crates that change often, each with the packages that such a change must not rebuild.
const NOT_REBUILT: [(&str, &[&str]); 3] = [
    ("sim", &["tests"]),
    ("server", &["sim"]),
    ("store", &["proto", "cli", "client", "dashboard", "agent", "tests"]),
];

#[test]
fn edits_of_sim_server_and_store_rebuild_no_unrelated_package() {
    let all = workspace();
    for (edited, packages) in NOT_REBUILT {
        for &package in packages {
            let folder = all.get(package).map_or(crates().join("..").join(package), |one| one.folder.clone());
            let manifest = fs::read_to_string(folder.join("Cargo.toml")).expect("a manifest");
            let mut needed = section_names(&manifest, "[dependencies]");
            needed.extend(section_names(&manifest, "[dev-dependencies]"));
            while let Some(name) = needed.pop_first() {
                assert_ne!(name, edited, "{package} must not depend on {edited}, even indirectly");
                needed.extend(all.get(&name).into_iter().flat_map(|one| one.dependencies.clone()));
            }
        }
    }
}

/// The shared crates that only daemons need.
const FOR_DAEMONS: [&str; 2] = ["supervision", "metrics"];

/// Paths that exist only on Linux compile everywhere, so `tests/macos` does not find them.
#[test]
fn the_command_line_needs_no_linux() {
    let all = workspace();
    let (mut waiting, mut needed) = (vec!["cli"], BTreeMap::new());
    while let Some(name) = waiting.pop() {
        let Some(found) = all.get(name) else { continue };
        assert!(!FOR_DAEMONS.contains(&name), "the command line depends on {name}");
        if needed.insert(name, found).is_none() {
            waiting.extend(found.dependencies.iter().map(String::as_str));
        }
    }
    // Pure crates name only the paths of nodes and containers.
    needed.retain(|_, one| !one.is_pure());
    for file in needed.values().flat_map(|one| rust_files(&one.folder.join("src"))) {
        for item in
            code(&file).split("\n}\n").filter(|item| item.contains("\"/proc") || item.contains("\"/sys"))
        {
            assert!(
                item.contains("#[cfg(target_os = \"linux\")]"),
                "{} needs Linux:\n{item}",
                file.display()
            );
        }
    }
}

/// Returns the first segment of each path after a prefix, also of those in a group such as `crate::{a::{b, c}, d}`.
fn imported_modules(code: &str, prefix: &str) -> BTreeSet<String> {
    let first_word = |path: &str| {
        path.trim_start().chars().take_while(|&c| c.is_alphanumeric() || "_*".contains(c)).collect()
    };
    let mut modules = BTreeSet::new();
    for path in code.split(prefix).skip(1) {
        modules.insert(first_word(path));
        let mut depth = 0;
        for (at, character) in path.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => modules.insert(first_word(&path[at + 1..])),
                _ => continue,
            };
        }
    }
    modules
}

/// Returns the module in a folder that a name leads to: that of this name, the one from which the root of the crate
/// re-exports the name, or else that root. `None` for the items of the parent of an inner folder.
fn owner(sources: &Path, name: &str) -> Option<String> {
    if !sources.ends_with("src") {
        let module = sources.join(name);
        return (module.with_extension("rs").exists() || module.is_dir()).then(|| name.to_owned());
    }
    for statement in code(&sources.join("lib.rs")).split(';') {
        let words = statement.split(|c: char| !c.is_alphanumeric() && c != '_');
        let words: Vec<&str> = words.filter(|word| !["", "crate", "self"].contains(word)).collect();
        match words[..] {
            [.., "mod", module] if module == name => return Some(module.to_owned()),
            ["pub", "use", module, ref names @ ..] if names.contains(&name) => {
                return Some(module.to_owned());
            }
            _ => {}
        }
    }
    Some("lib".to_owned())
}

#[test]
fn imports_are_followed_through_re_exports() {
    let owners = ["replica", "Action", "Core"].map(|name| owner(&crates().join("node/agent_core/src"), name));
    assert_eq!(owners.map(Option::unwrap_or_default), ["replica", "action", "lib"]);
}

/// Returns the code of a file, with `prefix` in place of each chain of `super::` that leads to `folder`.
fn with_absolute_paths(file: &Path, folder: &Path, prefix: &str) -> String {
    let components = file.strip_prefix(folder).expect("a file in the folder").components().count();
    let depth = if file.ends_with("mod.rs") { components - 1 } else { components };
    let one_line = Vec::from_iter(code(file).split_whitespace()).join(" ").replace("{ ", "{");
    let chained = one_line.replace("super::{super::", "super::super::");
    chained.replace(&"super::".repeat(depth.max(1)), prefix)
}

/// Returns which modules in a folder import which others. `prefix` is the path that leads to them in the code.
fn imports_between(folder: &Path, prefix: &str) -> BTreeSet<(String, String)> {
    let mut imports = BTreeSet::new();
    for file in rust_files(folder) {
        let top = file.ancestors().find(|path| path.parent() == Some(folder));
        let module = top.and_then(Path::file_stem).expect("a module").to_string_lossy();
        // Unit tests may import any module, in a file of their own or at the end of another.
        if file.ends_with("tests.rs") {
            continue;
        }
        let code = with_absolute_paths(&file, folder, prefix);
        let names = imported_modules(code.split("mod tests {").next().unwrap_or_default(), prefix);
        let used = names.iter().filter(|name| !name.is_empty()).filter_map(|name| owner(folder, name));
        imports.extend(used.filter(|used| *used != module).map(|used| (module.to_string(), used)));
    }
    imports
}

#[test]
fn modules_of_cli_agent_and_orchestrator_have_no_import_cycle() {
    let mut cycles = BTreeMap::new();
    for (name, prefix) in [
        ("user/cli/src", "crate::"),
        ("linux_commands/src", "crate::"),
        ("node/agent_core/src", "crate::"),
        ("node/agent/src", "crate::"),
        ("node/agent/src/host", "host::"),
        ("control/orchestrator/src/steps", "steps::"),
        ("control/orchestrator/src/steps/slots", "slots::"),
    ] {
        let mut imports = imports_between(&crates().join(name), prefix);
        assert!(!imports.is_empty(), "no imports were found in {name}");
        // An import is in no cycle unless one leads to it and one continues it.
        let mut before = BTreeSet::new();
        while before != imports {
            before.clone_from(&imports);
            let (importing, imported): (BTreeSet<_>, BTreeSet<_>) = before.iter().cloned().unzip();
            imports.retain(|(from, to)| imported.contains(from) && importing.contains(to));
        }
        cycles.insert(name, imports);
    }
    assert!(cycles.values().all(BTreeSet::is_empty), "these imports form cycles: {cycles:?}");
}

#[test]
fn modules_of_the_server_import_only_those_that_follow_them_in_its_header() {
    let sources = crates().join("control/server/src");
    let root = fs::read_to_string(sources.join("lib.rs")).expect("the root of the crate");
    let entries = root.lines().filter_map(|line| line.strip_prefix("//! - ")?.split_once(": "));
    let mut order = vec!["lib"];
    order.extend(entries.map(|(name, _purpose)| name.trim_matches(['[', '`', ']'])));
    let files = fs::read_dir(&sources).expect("a folder").map(|entry| entry.expect("an entry").path());
    let modules = files.map(|path| path.file_stem().expect("a module").to_string_lossy().into_owned());
    let listed = BTreeSet::from_iter(order.iter().map(ToString::to_string));
    assert_eq!(listed, modules.collect(), "the header of server/src/lib.rs must list each module");

    let imports = imports_between(&sources, "crate::");
    assert!(!imports.is_empty(), "no imports were found");
    let position = |module: &str| order.iter().position(|listed| *listed == module);
    // A name that the root re-exports from another crate has no position, and so counts as upward.
    let upward = imports.iter().filter(|(from, to)| position(to) < position(from));
    let upward = Vec::from_iter(upward.map(|(from, to)| format!("{from} imports {to}")));
    assert!(upward.is_empty(), "these imports are against the order in server/src/lib.rs: {upward:#?}");
}

#[test]
fn layers_of_the_orchestrator_import_only_earlier_ones() {
    const LAYERS: [&str; 5] = ["facts", "judge", "steps", "explain", "lib"];
    let imports = imports_between(&crates().join("control/orchestrator/src"), "crate::");
    assert!(imports.contains(&("judge".to_owned(), "facts".to_owned())), "no imports were found");
    let position = |module: &str| LAYERS.iter().position(|layer| *layer == module).expect("a layer");
    let upward = Vec::from_iter(imports.iter().filter(|(from, to)| position(from) < position(to)));
    assert!(upward.is_empty(), "these imports are against the order {LAYERS:?}: {upward:?}");
}

/// Returns a file and those that it names with `#[path]`, which can belong to another crate.
fn with_included_files(file: PathBuf) -> Vec<PathBuf> {
    let text = fs::read_to_string(&file).expect("a source file");
    let named = text.lines().filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]"));
    named.map(|path| file.with_file_name(path)).chain([file.clone()]).collect()
}

/// Every dependency that a manifest declares, with the crate's sources that may use it. Normal dependencies have to be
/// used outside of integration tests, or they belong to the development dependencies.
#[test]
fn declared_dependencies_are_used() {
    let root = crates().join("..");
    let mut packages = Vec::from_iter(workspace().into_values().map(|one| one.folder));
    packages.extend(["tests", "tests/bench"].map(|folder| root.join(folder)));
    let (mut declared, mut unused) = (BTreeSet::new(), Vec::new());
    for package in packages {
        let Ok(manifest) = fs::read_to_string(package.join("Cargo.toml")) else { continue };
        let sources =
            if package.starts_with(root.join("tests")) { package.clone() } else { package.join("src") };
        // These only get features.
        let for_try = manifest.lines().find(|line| line.starts_with("try = ")).unwrap_or_default();
        for (section, folder) in [
            ("[dependencies]", &sources),
            (r#"[target.'cfg(target_os = "linux")'.dependencies]"#, &sources),
            ("[dev-dependencies]", &package),
            ("[build-dependencies]", &package),
        ] {
            let files = rust_files(folder).into_iter().flat_map(with_included_files);
            let code: Vec<String> = files.map(|file| code(&file)).collect();
            for dependency in section_names(&manifest, section) {
                if !for_try.contains(&dependency)
                    && !code.iter().any(|code| uses(code, &dependency.replace('-', "_")))
                {
                    unused.push(format!("{}: {section} {dependency}", package.display()));
                }
                declared.insert(dependency);
            }
        }
    }
    let workspace = fs::read_to_string(root.join("Cargo.toml")).expect("the manifest of the workspace");
    let shared = section_names(&workspace, "[workspace.dependencies]");
    unused.extend(shared.difference(&declared).map(|name| format!("[workspace.dependencies] {name}")));
    assert!(unused.is_empty(), "remove these dependencies, which no code uses: {unused:#?}");
}

/// A source file without the lines that are comments.
fn code(file: &Path) -> String {
    let text = fs::read_to_string(file).expect("a source file");
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// Whether code has a path that starts with this crate: `name::…`, or `use name` as a whole.
fn uses(code: &str, name: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(name).any(|(at, _)| {
        let (before, after) = (&code[..at], &code[at + name.len()..]);
        let before = before.strip_suffix("::").filter(|rest| !rest.ends_with(is_word)).unwrap_or(before);
        let is_start = !before.ends_with(is_word) && !before.ends_with(':');
        is_start && (after.starts_with("::") || before.ends_with("use ") && after.starts_with([';', ' ']))
    })
}

#[test]
fn pure_crates_use_no_io_clock_or_randomness() {
    let mut broken = Vec::new();
    for part in PURE {
        let folder = crates().join(part);
        assert!(folder.is_dir(), "{} is missing", folder.display());
        for file in rust_files(&folder) {
            let text = fs::read_to_string(&file).expect("a source file");
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            for (number, line) in code.enumerate() {
                for (word, why) in FORBIDDEN {
                    if line.contains(word) {
                        broken.push(format!("{}:{} names {word}: {why}", file.display(), number + 1));
                    }
                }
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// The files of the server that use the monotonic clock, which is only suitable for durations. The validity of
/// certificates and tokens depends on the wall clock, because hosts have to agree on it.
const USES_MONOTONIC_CLOCK: &[&str] = &[
    "event_loop/worker.rs",
    "control/containers/exec.rs",
    "control/queries/history.rs",
    "control/queries/host_loss.rs",
    "control/containers/logs/sources.rs",
    "control/deploys/namespaces.rs",
    "control/queries/overview.rs",
    "control/queries/read.rs",
    "control/deploys/value_sets.rs",
    "control/data/volumes.rs",
    "images/push.rs",
    "monitoring/cluster.rs",
    "leader/notifications/sender.rs",
    "leader/backups/mod.rs",
    "leader/dns_records.rs",
    "leader/full_disks.rs",
    "control/containers/logs/expired.rs",
    "control/containers/logs/missing.rs",
    "leader/image_copies.rs",
    "leader/preview_expiry.rs",
    "leader/timeline.rs",
    "problem_finder/mod.rs",
    "receivers/mod.rs",
];

#[test]
fn certificates_and_tokens_use_the_wall_clock() {
    let source = |file: &Path| fs::read_to_string(file).expect("a source file");
    let server = crates().join("control/server/src");
    let steady: BTreeSet<PathBuf> = USES_MONOTONIC_CLOCK.iter().map(|file| server.join(file)).collect();
    let counts = |file: &PathBuf| {
        let text = source(file);
        ["clock::now", "clock::{self, now}", "clock::{now"].iter().any(|use_of| text.contains(use_of))
    };
    let counting: BTreeSet<PathBuf> = rust_files(&server).into_iter().filter(counts).collect();
    assert_eq!(counting, steady);
    let of_certificates =
        ["session/renewal.rs", "session/endpoints.rs"].map(|file| crates().join("node/agent/src").join(file));
    let steady = of_certificates.iter().filter(|file| source(file).contains("clock.now()"));
    assert_eq!(steady.collect::<Vec<_>>(), Vec::<&PathBuf>::new());
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// Tables, code and long links cannot be wrapped.
#[test]
fn documents_are_wrapped_at_100_characters() {
    let mut long = Vec::new();
    for file in documents() {
        let text = fs::read_to_string(&file).expect("a document");
        let mut is_code = false;
        for (number, line) in text.lines().enumerate() {
            is_code ^= line.trim_start().starts_with("```");
            let can_wrap = !is_code && !line.starts_with("    ") && !line.starts_with('|');
            if can_wrap && line.chars().count() > 100 && line.trim().contains(' ') {
                long.push(format!("{}:{}", file.display(), number + 1));
            }
        }
    }
    assert!(long.is_empty(), "{long:#?}");
}

fn documents() -> Vec<PathBuf> {
    let folders = ". crates tests manifests deploy deploy/start deploy/guides deploy/reference".split(' ');
    let files = folders.flat_map(|folder| fs::read_dir(crates().join("..").join(folder)).expect("a folder"));
    let files = files.map(|entry| entry.expect("a file").path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Whether a file exists, and has the heading after `#` if the link has one. Anchors are formed as on GitHub.
fn leads_somewhere(from: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = if path.is_empty() { from.to_owned() } else { from.with_file_name(path) };
    let is_meant = |line: &str| {
        let words = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        line.starts_with('#')
            && words.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "") == anchor
    };
    file.exists()
        && (anchor.is_empty() || fs::read_to_string(file).is_ok_and(|text| text.lines().any(is_meant)))
}

#[test]
fn links_of_documents_and_messages_lead_to_existing_pages() {
    let mut broken = Vec::new();
    for file in documents() {
        let text = fs::read_to_string(&file).expect("a document");
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        let links = links.filter(|link| !link.starts_with("https://") && !leads_somewhere(&file, link));
        broken.extend(links.map(|link| format!("{}: {link}", file.display())));
    }
    for file in rust_files(&crates()) {
        let text = fs::read_to_string(&file).expect("a source file");
        let words = text
            .split(|c: char| !c.is_alphanumeric() && !"/.#-_".contains(c))
            .map(|it| it.trim_end_matches('.'));
        let links = words
            .filter(|it| it.contains(".md") && (it.starts_with("deploy/") || it.starts_with("manifests/")));
        let links = links.filter(|link| !leads_somewhere(&crates().join("../README.md"), link));
        broken.extend(links.map(|link| format!("{}: {link}", file.display())));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_two_commands_of_the_readme_share_their_libraries() {
    // `cargo tree` misses the features of build scripts' libraries, and the graph of units is not stable yet.
    let libraries = |command: &[&str]| {
        let mut cargo = std::process::Command::new(env!("CARGO"));
        cargo.args(command).args(["--frozen", "--features=wharf/try", "--unit-graph", "-Zunstable-options"]);
        let output = tests::cluster::output_of(cargo.env("RUSTC_BOOTSTRAP", "1").current_dir(crates()));
        let graph: serde_json::Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        let units = graph["units"].as_array().expect("units").iter();
        BTreeSet::from_iter(units.map(|unit| format!("{} {}", unit["pkg_id"], unit["features"])))
    };
    let built_twice = &libraries(&["build"]) - &libraries(&["test", "--workspace"]);
    assert!(
        built_twice.is_empty(),
        "add the features that tests give these to `try` of wharf: {built_twice:#?}"
    );
}
