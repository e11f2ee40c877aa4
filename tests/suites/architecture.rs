//! Architecture rules that the compiler does not check: the allowed dependencies between crates, and the absence of
//! I/O, clocks, randomness and wire formats in crates that only make decisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Each crate with the crates of this workspace that it may depend on. New crates and dependencies must be added here
/// and explained in crates/README.md.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("reference", &[]),
    ("subnet", &[]),
    ("backoff", &[]),
    ("error_chain", &[]),
    ("tarball", &[]),
    ("durable_file", &[]),
    ("file_tree", &[]),
    ("model", &["backoff", "reference", "subnet"]),
    ("manifest", &["model"]),
    ("compose", &["model", "manifest"]),
    ("store", &["backoff", "model"]),
    ("consensus", &[]),
    ("orchestrator", &["model", "store", "scheduler"]),
    ("scheduler", &["model", "store"]),
    (
        "manager",
        &[
            "data_planner",
            "backoff",
            "trust",
            "manifest",
            "reference",
            "model",
            "store",
            "consensus",
            "orchestrator",
            "scheduler",
        ],
    ),
    ("generate", &[]),
    ("proto", &["model", "store"]),
    ("trust", &["model", "durable_file"]),
    ("oidc", &["model"]),
    ("certificates", &["error_chain", "backoff", "model", "store", "trust"]),
    ("data_planner", &["backoff", "model", "reference", "store", "scheduler"]),
    ("dns_planner", &["model", "store"]),
    ("problems", &["data_planner", "model", "store", "manager", "trust", "certificates"]),
    ("notifications", &["error_chain", "backoff", "model", "store", "problems"]),
    ("supervision", &[]),
    ("version", &[]),
    ("metrics", &[]),
    ("dial", &["proto", "backoff", "model", "trust"]),
    ("client", &["backoff", "model", "manifest", "proto", "trust", "dial"]),
    ("dashboard", &["model", "manifest", "proto", "trust", "client"]),
    ("image_archive", &["reference", "tarball"]),
    ("image", &["reference", "durable_file", "tarball", "image_archive", "file_tree"]),
    ("volume_archive", &["tarball", "file_tree"]),
    ("volumes", &["durable_file", "tarball", "volume_archive", "file_tree"]),
    ("registry", &["backoff", "error_chain", "reference", "subnet"]),
    ("repository", &["backoff", "durable_file", "error_chain", "registry", "volumes"]),
    ("network", &["error_chain", "subnet"]),
    ("names", &["supervision", "error_chain", "model"]),
    ("proxy", &["error_chain", "model", "supervision", "trust"]),
    ("runtime", &["tarball"]),
    ("agent_core", &["subnet", "backoff", "model"]),
    (
        "agent",
        &[
            "repository",
            "backoff",
            "agent_core",
            "error_chain",
            "reference",
            "durable_file",
            "model",
            "proto",
            "trust",
            "supervision",
            "metrics",
            "dial",
            "image",
            "registry",
            "network",
            "names",
            "proxy",
            "runtime",
            "volumes",
        ],
    ),
    (
        "server",
        &[
            "version",
            "data_planner",
            "dns_planner",
            "backoff",
            "error_chain",
            "reference",
            "durable_file",
            "model",
            "manifest",
            "store",
            "consensus",
            "manager",
            "proto",
            "trust",
            "oidc",
            "certificates",
            "problems",
            "notifications",
            "supervision",
            "metrics",
            "dial",
            "registry",
        ],
    ),
    (
        "cli",
        &[
            "version",
            "durable_file",
            "model",
            "manifest",
            "compose",
            "proto",
            "trust",
            "oidc",
            "backoff",
            "dial",
            "client",
            "dashboard",
            "registry",
            "image_archive",
            "volume_archive",
            "tarball",
        ],
    ),
    (
        "host",
        &[
            "version",
            "cli",
            "durable_file",
            "dial",
            "client",
            "model",
            "proto",
            "trust",
            "server",
            "agent",
            "runtime",
            "image",
            "registry",
            "network",
            "supervision",
        ],
    ),
    ("wharf", &["version", "cli", "host"]),
    (
        "sim",
        &[
            "problems",
            "data_planner",
            "error_chain",
            "model",
            "manifest",
            "subnet",
            "store",
            "consensus",
            "orchestrator",
            "scheduler",
            "manager",
            "agent_core",
            "server",
        ],
    ),
];

/// Pure crates and modules: state machines and functions without side effects.
const PURE: &[&str] = &[
    "reference/src",
    "subnet/src",
    "backoff/src",
    "model/src",
    "manifest/src",
    "compose/src",
    "store/src",
    "consensus/src",
    "orchestrator/src",
    "scheduler/src",
    "manager/src",
    "oidc/src",
    "certificates/src",
    "problems/src",
    "notifications/src",
    "data_planner/src",
    "dns_planner/src",
    "agent_core/src",
    "names/src/core",
    "proxy/src/core",
];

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
fn crates_have_only_allowed_dependencies() {
    let arrows: BTreeMap<&str, BTreeSet<&str>> =
        ALLOWED_DEPENDENCIES.iter().map(|(name, may)| (*name, may.iter().copied().collect())).collect();
    let mut broken = Vec::new();
    for entry in fs::read_dir(crates()).expect("the crates") {
        let path = entry.expect("an entry").path();
        let Ok(manifest) = fs::read_to_string(path.join("Cargo.toml")) else { continue };
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let Some(may) = arrows.get(name.as_str()) else {
            broken.push(format!("crate {name} is not in the table of dependencies"));
            continue;
        };
        for dependency in section_names(&manifest, "[dependencies]") {
            if arrows.contains_key(dependency.as_str()) && !may.contains(dependency.as_str()) {
                broken.push(format!("{name} must not depend on {dependency}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// The crates that need Linux, or that only daemons need.
const LINUX_CRATES: &[&str] = &[
    "host",
    "agent",
    "server",
    "runtime",
    "network",
    "proxy",
    "names",
    "image",
    "volumes",
    "repository",
    "supervision",
    "metrics",
];

/// Paths that exist only on Linux compile everywhere, so `tests/macos` does not find them.
#[test]
fn the_command_line_needs_no_linux() {
    let (mut waiting, mut needed) = (vec!["cli".to_owned()], BTreeSet::new());
    while let Some(name) = waiting.pop() {
        let Ok(manifest) = fs::read_to_string(crates().join(&name).join("Cargo.toml")) else { continue };
        let dependencies = section_names(&manifest, "[dependencies]");
        for linux in LINUX_CRATES {
            assert!(!dependencies.contains(*linux), "{name} is in the command line, but depends on {linux}");
        }
        if needed.insert(format!("{name}/src")) {
            waiting.extend(dependencies);
        }
    }
    // Pure crates name only the paths of nodes and containers.
    needed.retain(|sources| !PURE.contains(&sources.as_str()));
    for file in needed.iter().flat_map(|sources| rust_files(&crates().join(sources))) {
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

/// Returns the first segment of each path after `crate::`, also of those in a group such as `crate::{a::{b, c}, d}`.
fn imported_modules(code: &str) -> BTreeSet<String> {
    let first_word =
        |path: &str| path.trim_start().chars().take_while(|&c| c.is_alphanumeric() || c == '_').collect();
    let mut modules = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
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

/// Returns the module that `crate::name` leads to: that of this name, the one from which the root re-exports the name,
/// or else the root itself.
fn owner(sources: &Path, name: &str) -> String {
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
    "lib".to_owned()
}

#[test]
fn imports_are_followed_through_re_exports() {
    let owners = ["replica", "Action", "Core"].map(|name| owner(&crates().join("agent_core/src"), name));
    assert_eq!(owners, ["replica", "action", "lib"]);
}

/// Unit tests at the end of a file may import any module.
#[test]
fn top_level_modules_of_cli_and_agent_have_no_import_cycle() {
    let mut cycles = BTreeMap::new();
    for name in ["cli", "host", "agent", "agent_core"] {
        let sources = crates().join(name).join("src");
        let mut imports = BTreeSet::new();
        for file in rust_files(&sources) {
            let top = file.ancestors().find(|path| path.parent() == Some(&sources));
            let module = top.and_then(Path::file_stem).expect("a module").to_string_lossy();
            let mut code = code(&file);
            if file.parent() == Some(&sources) || file.ends_with(format!("src/{module}/mod.rs")) {
                code = code.replace("super::", "crate::");
            }
            let names = imported_modules(code.split("mod tests {").next().unwrap_or_default());
            let mut used: BTreeSet<String> =
                names.iter().filter(|name| !name.is_empty()).map(|name| owner(&sources, name)).collect();
            used.remove(&*module);
            imports.extend(used.into_iter().map(|used| (module.to_string(), used)));
        }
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
    let mut packages: Vec<PathBuf> =
        fs::read_dir(crates()).expect("the crates").map(|entry| entry.expect("an entry").path()).collect();
    packages.push(root.join("tests"));
    let (mut declared, mut unused) = (BTreeSet::new(), Vec::new());
    for package in packages {
        let Ok(manifest) = fs::read_to_string(package.join("Cargo.toml")) else { continue };
        let sources = package.join("src");
        let is_tests = package.ends_with("tests");
        for (section, folder) in [
            ("[dependencies]", if is_tests { &package } else { &sources }),
            (r#"[target.'cfg(target_os = "linux")'.dependencies]"#, &sources),
            ("[dev-dependencies]", &package),
            ("[build-dependencies]", &package),
        ] {
            let files = rust_files(folder).into_iter().flat_map(with_included_files);
            let code: Vec<String> = files.map(|file| code(&file)).collect();
            for dependency in section_names(&manifest, section) {
                if !code.iter().any(|code| uses(code, &dependency.replace('-', "_"))) {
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
    "control/containers/logs/sources.rs",
    "control/deploys/namespaces.rs",
    "control/queries/overview.rs",
    "control/queries/read.rs",
    "control/deploys/value_sets.rs",
    "control/data/volumes.rs",
    "monitoring/cluster.rs",
    "leader/notifications/sender.rs",
    "leader/backups/mod.rs",
    "leader/dns_records.rs",
    "leader/full_disks.rs",
    "control/containers/logs/expired.rs",
    "leader/image_copies.rs",
    "leader/preview_expiry.rs",
    "leader/timeline.rs",
    "problem_finder/mod.rs",
    "receivers/mod.rs",
];

#[test]
fn certificates_and_tokens_use_the_wall_clock() {
    let source = |file: &Path| fs::read_to_string(file).expect("a source file");
    let server = crates().join("server/src");
    let steady: BTreeSet<PathBuf> = USES_MONOTONIC_CLOCK.iter().map(|file| server.join(file)).collect();
    let counts = |file: &PathBuf| {
        let text = source(file);
        ["clock::now", "clock::{self, now}", "clock::{now"].iter().any(|use_of| text.contains(use_of))
    };
    let counting: BTreeSet<PathBuf> = rust_files(&server).into_iter().filter(counts).collect();
    assert_eq!(counting, steady);
    let of_certificates =
        ["session/renewal.rs", "session/endpoints.rs"].map(|file| crates().join("agent/src").join(file));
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
