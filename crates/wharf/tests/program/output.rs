//! Output in pipes, with and without colours, to closed readers, and for shells.

use std::{
    io::Read,
    process::{Command, Stdio},
};

use crate::{
    PROGRAM, command, ended,
    logs::line,
    server::{Fake, MANIFEST, Script, completed, service},
    wharf,
};

fn fake() -> Fake {
    let lines = vec![line(2, 20, "second"), line(1, 10, "\u{1b}[31mfirst"), line(1, 30, "third")];
    Fake::start(Script { services: vec![service("default", completed())], lines, ..Script::default() })
}

#[test]
fn pipes_get_plain_text_or_json() {
    let fake = fake();
    let table = wharf(&fake.socket(), &["get", "services"]);
    assert_eq!(table.code, 0, "{table:#?}");
    let expected = "\
NAME  READY  UP-TO-DATE  REVISION  ROLLOUT    PORTS  AGE
web   2/2    2           2         completed  -      1m30s
";
    assert_eq!(table.stdout, expected);
    let one = wharf(&fake.socket(), &["get", "services", "web", "-o", "json"]);
    let one: serde_json::Value = serde_json::from_str(&one.stdout).expect("JSON");
    assert_eq!(one["status"]["rollout"]["phase"], "completed");
    let all = wharf(&fake.socket(), &["get", "services", "-o", "json"]);
    let all: serde_json::Value = serde_json::from_str(&all.stdout).expect("JSON");
    assert_eq!(all.as_array().map(Vec::len), Some(1));
    assert_eq!(wharf(&fake.socket(), &["get", "services", "-o", "name"]).stdout, "service/web\n");
    let nothing = wharf(&fake.socket(), &["get", "services", "-n", "shop"]);
    assert!(
        nothing.stdout.is_empty() && nothing.stderr.contains("no services in this namespace"),
        "{nothing:#?}"
    );
    let version = wharf(&fake.socket(), &["version"]);
    assert!(version.stdout.ends_with("server 9.9.9\n"), "{version:#?}");
    fake.stop();
}

#[test]
fn get_all_combines_the_lists_of_services_and_replicas() {
    let fake = fake();
    let list = |kind, output| wharf(&fake.socket(), &["get", kind, "-o", output]).stdout;
    assert_eq!(list("all", "name"), list("services", "name") + &list("replicas", "name"));
    let json = |kind| serde_json::from_str::<serde_json::Value>(&list(kind, "json")).expect("JSON");
    assert_eq!(
        json("all"),
        serde_json::json!({ "services": json("services"), "jobs": json("jobs"), "replicas": json("replicas") })
    );
    assert!(list("all", "wide").starts_with(&list("services", "wide")));
    fake.stop();
}

#[test]
fn environment_variables_control_colours() {
    let fake = fake();
    let describe = |variable: Option<&str>| {
        let mut command = command(&fake.socket(), &["describe", "web"]);
        command.envs(variable.map(|name| (name, "1")));
        ended(command.output().expect("the program runs")).stdout
    };
    assert!(!describe(None).contains('\u{1b}'));
    assert!(describe(Some("CLICOLOR_FORCE")).contains("\u{1b}[1m"));
    assert!(!describe(Some("NO_COLOR")).contains('\u{1b}'));
    fake.stop();
}

#[test]
fn a_closed_pipe_ends_a_command_successfully() {
    let fake = fake();
    let verbs: [&[&str]; 4] = [&["get", "services"], &["schema"], &["completion", "bash"], &["logs", "web"]];
    for args in verbs {
        let mut quiet = command(&fake.socket(), args);
        let mut child =
            quiet.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program runs");
        drop(child.stdout.take());
        let mut told = String::new();
        let mut stderr = child.stderr.take().expect("a pipe");
        stderr.read_to_string(&mut told).expect("text");
        let code = child.wait().expect("it ends").code();
        assert_eq!((code, told.as_str()), (Some(0), ""), "{args:?}");
    }
    fake.stop();
}

#[test]
fn write_errors_fail_queries_but_not_deployments() {
    let fake = fake();
    let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").expect("a full device");
    let shown =
        command(&fake.socket(), &["get", "services"]).stdout(full()).output().expect("the program runs");
    let shown = ended(shown);
    assert_eq!(shown.code, 1, "{shown:#?}");
    assert!(shown.stderr.contains("cannot be written"), "{shown:#?}");
    let path = fake.folder().join("web.yaml");
    std::fs::write(&path, MANIFEST).expect("a manifest");
    let args = ["apply", "--wait", "-f", path.to_str().expect("UTF-8")];
    let applied = ended(command(&fake.socket(), &args).stdout(full()).output().expect("the program runs"));
    assert_eq!(applied.code, 0, "{applied:#?}");
    fake.stop();
}

#[test]
fn diff_exits_with_8_only_if_requested() {
    let fake = fake();
    let path = fake.folder().join("web.yaml");
    std::fs::write(&path, MANIFEST).expect("a manifest");
    let file = path.to_str().expect("UTF-8");
    let diff = wharf(&fake.socket(), &["diff", "-f", file]);
    assert_eq!(diff.code, 0, "{diff:#?}");
    assert!(
        diff.stdout.contains("will be created") && diff.stdout.contains("+ spec.image: app:1"),
        "{diff:#?}"
    );
    assert_eq!(wharf(&fake.socket(), &["diff", "--exit-code", "-f", file]).code, 8);
    let dry = wharf(&fake.socket(), &["apply", "--dry-run", "-f", file]);
    assert!(dry.code == 0 && dry.stdout.contains("nothing was changed"), "{dry:#?}");
    fake.stop();
}

#[test]
fn bash_completes_commands_and_names_of_services() {
    let fake = fake();
    let complete = |words: &[&str]| {
        let (line, last) = (words.join(" "), words.len() - 1);
        let script = format!(
            "wharf() {{ {PROGRAM} \"$@\"; }}; source <(wharf completion bash); COMP_WORDS=({line}) COMP_CWORD={last}; \
             _clap_complete_wharf wharf {} {}; printf '%s\\n' \"${{COMPREPLY[@]}}\"",
            words[last],
            words[last - 1]
        );
        let mut bash = Command::new("bash");
        ended(bash.args(["--norc", "-c", &script]).env("WHARF_SOCKET", fake.socket()).output().expect("bash"))
            .stdout
    };
    assert_eq!(complete(&["wharf", "rollout", "sta"]), "status\n");
    assert_eq!(complete(&["wharf", "describe", "w"]), "web\n");
    assert_eq!(complete(&["wharf", "logs", "-f", "default/"]), "default/web\n");
    assert_eq!(complete(&["wharf", "describe", "service/"]), "service/web\n");
    assert_eq!(complete(&["wharf", "-n", "d"]), "default\n");
    // Options would prevent that the only name is inserted.
    assert_eq!(complete(&["wharf", "describe", "''"]), "web\n");
    assert_eq!(complete(&["wharf", "-n", "''"]), "default\n");
    assert_eq!(complete(&["wharf", "describe", "--o"]), "--output\n");
    assert_eq!(complete(&["wharf", "logs", "x"]), "\n");
    fake.stop();
    for shell in ["zsh", "fish"] {
        let script = wharf(std::path::Path::new("/nowhere"), &["completion", shell]);
        assert!(script.code == 0 && script.stdout.contains("WHARF_COMPLETE"), "{shell}: {script:#?}");
    }
}
