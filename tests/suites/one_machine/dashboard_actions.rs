//! The actions of the dashboard, over HTTP and without scripts.
//!
//! Two namespaces get the same manifests. Each action is confirmed in one of them, and the command that its page
//! shows is run in the other. Both must then be in the same state.

use std::{process::Command, thread, time::Duration};

use serde_json::{Value, json};
use tests::{
    Cluster,
    cluster::output_of,
    curl::Response,
    dashboard::Dashboard,
    demo::{ONE, TWO},
    images::start_with_busybox,
    program, wait_for,
};

const SOON: Duration = Duration::from_secs(60);
const NAMESPACES: [&str; 2] = ["page", "shell"];
const WEB: &str = "namespace=page&name=web";
const JOB: &str = "namespace=page&name=import";

/// A user without scripts.
struct Browser {
    origin: String,
    key: String,
    _dashboard: Dashboard,
}

impl Browser {
    fn new(dashboard: Dashboard) -> Browser {
        let (origin, key) = dashboard.address.split_once("/?").expect("a URL with a key");
        Browser { origin: origin.to_owned(), key: key.to_owned(), _dashboard: dashboard }
    }

    /// Signs in, and then requests a page. With fields, it submits them.
    fn request(&self, path: &str, fields: &[String]) -> Response {
        let options = ["--silent", "--noproxy", "*", "--max-time", "60", "--cookie", ""];
        let mut curl = Command::new("curl");
        curl.arg("--disable").args(options).args([
            "--output",
            "/dev/null",
            &format!("{}/?{}", self.origin, self.key),
        ]);
        curl.arg("--next").args(options).args(["--write-out", "%{stderr}%{http_code} %{redirect_url}"]);
        curl.args(["--header", &format!("origin: {}", self.origin), &format!("{}{path}", self.origin)]);
        let output = output_of(curl.args(fields.iter().flat_map(|field| ["--data-urlencode", field])));
        let (status, location) = output.stderr.split_once(' ').expect("a status");
        let (status, location) = (status.parse().expect("a number"), location.replace(&self.origin, ""));
        Response { status, location, body: output.stdout, code: output.code, version: String::new() }
    }

    #[track_caller]
    fn read(&self, path: &str, texts: &[&str]) -> String {
        let page = self.request(path, &[]).expect(200).to_owned();
        texts.iter().for_each(|text| assert!(page.contains(text), "no {text:?} in {path}: {page}"));
        page
    }

    /// Submits the form of a page with its button that executes. `input` has the values of the visible fields.
    fn confirm(&self, page: &str, input: &[(&str, &str)]) -> Response {
        let hidden = page.split(r#"<input type="hidden""#).skip(1);
        let hidden = hidden.map(|tag| (between(tag, r#"name=""#, "\""), between(tag, r#"value=""#, "\"")));
        let all = hidden.chain(input.iter().copied()).chain([("confirm", "yes")]);
        let fields: Vec<String> = all.map(|(name, value)| format!("{name}={value}")).collect();
        self.request(&format!("/actions/{}", between(page, r#"action="/actions/"#, "\"")), &fields)
    }

    /// Reads the effect of an action, and confirms it with a double click. Returns the command on the page.
    #[track_caller]
    fn act(&self, verb: &str, object: &str, input: &[(&str, &str)], effect: &str) -> String {
        let encoded =
            |value: &str| value.bytes().map(|byte| format!("%{byte:02x}")).collect::<Vec<_>>().concat();
        let query: Vec<String> =
            input.iter().map(|(name, value)| format!("&{name}={}", encoded(value))).collect();
        let page = self.read(&format!("/actions/{verb}?{object}{}", query.concat()), &[effect]);
        let answers = thread::scope(|scope| {
            [(); 2]
                .map(|()| scope.spawn(|| self.confirm(&page, input)))
                .map(|click| click.join().expect("an answer"))
        });
        for answer in answers {
            answer.expect(303);
            self.read(&answer.location, &[]);
        }
        between(&page, r#"<code class="command">"#, "</code>").replace("&quot;", "\"")
    }
}

#[track_caller]
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("no {start} in {text}")).0
}

struct Scene {
    browser: Browser,
    cluster: Cluster,
}

impl Scene {
    /// The namespaces stay independent of each other.
    fn deploy(&self, image: &str) {
        self.release(image, "--no-atomic");
    }

    fn release(&self, image: &str, atomicity: &str) {
        let steps = "steps: [{traffic: 10%, pause: manual}, {traffic: 50%, pause: manual}, \
                     {traffic: 80%, pause: manual}]";
        let documents = NAMESPACES.map(|namespace| {
            format!(
                "{{apiVersion: wharf/v1, kind: Service, metadata: {{name: web, namespace: {namespace}}}, spec: \
                 {{image: '{image}', ports: [{{name: http, port: 8080}}], update: {{minReady: 0s, watch: 0s, {steps}}}}}}}\n---\n\
                 {{apiVersion: wharf/v1, kind: Job, metadata: {{name: import, namespace: {namespace}}}, spec: \
                 {{image: '{ONE}', trigger: request, overlap: allow}}}}\n"
            )
        });
        let path = self.cluster.folder().join("scene.yaml");
        std::fs::write(&path, documents.join("---\n")).expect("a file");
        let applied = self.cluster.wharf(&["apply", atomicity, "-f", &path.to_string_lossy()]);
        assert!(matches!(applied.code, 0 | 10), "{applied:#?}");
    }

    #[track_caller]
    fn shell(&self, command: &str) {
        let script = format!("wharf() {{ \"$0\" \"$@\"; }}; {command}");
        let mut shell = Command::new("sh");
        let output =
            output_of(shell.args(["-c", &script]).arg(program()).env("WHARF_SOCKET", self.cluster.socket()));
        assert_eq!(output.code, 0, "{command}: {output:#?}");
    }

    /// Performs an action in both ways, and waits until both namespaces are in the expected state.
    #[track_caller]
    fn check(&self, verb: &str, object: &str, input: &[(&str, &str)], effect: &str, expected: &Value) {
        let options = if ["pause", "cancel"].contains(&verb) { "-n shell" } else { "-n shell --no-wait" };
        self.shell(&self.browser.act(verb, object, input, effect).replace("-n page", options));
        wait_for(&format!("{expected} after {verb}"), SOON, || {
            let states = NAMESPACES.map(|namespace| {
                if object.starts_with(JOB) { self.runs(namespace) } else { self.web(namespace) }
            });
            if states.iter().all(|state| state == expected) { Ok(()) } else { Err(states.to_vec()) }
        });
    }

    /// The generation, the revision, the phase, the wanted replicas, and the share of a canary that awaits promotion.
    fn web(&self, namespace: &str) -> Value {
        let status = &self.cluster.service(&format!("{namespace}/web"))["status"];
        let (rollout, stage) = (&status["rollout"], &status["rollout"]["stage"]);
        let share = (stage["awaitsPromotion"] == true).then(|| &stage["trafficPercent"]);
        json!([status["generation"], status["revision"], rollout["phase"], status["wanted"], share])
    }

    fn runs(&self, namespace: &str) -> Value {
        self.list(&["get", "runs", "import", "-n", namespace])
            .iter()
            .map(|run| run["status"].clone())
            .collect()
    }

    fn list(&self, arguments: &[&str]) -> Vec<Value> {
        serde_json::from_str(&self.cluster.ok(&[arguments, &["-o", "json"]].concat())).expect("a list")
    }
}

#[test]
fn each_action_has_the_effect_of_the_command_that_it_shows() {
    let cluster = Cluster::start();
    let scene = Scene { browser: Browser::new(Dashboard::at_socket(&cluster.socket())), cluster };
    scene.deploy(ONE);
    rollouts(&scene);
    scene.check("run", JOB, &[], "Starts a run of revision 1", &json!(["active"]));
    scene.check("cancel", &format!("{JOB}&run=1"), &[], "of run 1", &json!(["cancelled"]));
    refusals(&scene);
    scene.release(TWO, "--atomic");
    let others = format!("shell/web returns to revision 1 ({ONE})");
    scene.browser.read(&format!("/actions/abort?{WEB}"), &["all of release", "also shell/web", &others]);
    scene.shell("wharf rollout abort page/web");
    drain(&scene);
}

fn rollouts(scene: &Scene) {
    let check =
        |verb, input: &[(&str, &str)], effect, expected| scene.check(verb, WEB, input, effect, &expected);
    check(
        "scale",
        &[("replicas", "2")],
        "Starts 1 replica of revision 1",
        json!([2, 1, "completed", 2, null]),
    );
    check("scale", &[("replicas", "1")], "Stops 1 of 2 replicas", json!([3, 1, "completed", 1, null]));
    check("restart", &[], "Replaces 1 replica", json!([4, 2, "completed", 1, null]));
    scene.deploy(TWO);
    scene
        .browser
        .read("/services/page/web", &["10% of the traffic", "90% of the traffic", "/actions/promote"]);
    check("promote", &[], "from 10% to 50%", json!([5, 3, "progressing", 1, 50]));
    check("pause", &[], "Holds the rollout of revision 3", json!([5, 3, "paused", 1, null]));
    assert!(!scene.browser.read("/services/page/web", &["was paused"]).contains("paused: by a user"));
    check("resume", &[], "Continues the rollout of revision 3", json!([6, 3, "progressing", 1, 50]));
    check("abort", &[], "Returns to revision 2", json!([6, 2, "rolled-back", 1, null]));
    scene.browser.read("/services/page/web", &["Revision 3 failed", "/services/page/web/logs?revision=3"]);
    scene.browser.read("/services?namespace=page", &["revision 2<small>another was tried"]);
    scene.browser.read("/charts/services/page/web", &["<h1>Details</h1>"]);
    let (removed, added) = (format!("<del>− {TWO}"), format!("<ins>+ {ONE}"));
    scene.browser.read("/services/page/web/history?from=3&to=1", &[&removed, &added]);
    check("undo", &[("to", "2")], "Keeps revision 2", json!([7, 2, "completed", 1, null]));
    scene.deploy(TWO);
    check("promote", &[("full", "on")], "Completes the rollout", json!([8, 3, "completed", 1, null]));
    check("undo", &[("to", "1")], &added, json!([9, 1, "completed", 1, null]));
}

fn refusals(scene: &Scene) {
    let Scene { browser, cluster } = scene;
    let scale = format!("/actions/scale?{WEB}&replicas=0");
    let page = browser.read(&scale, &["the service stops answering"]);
    assert!(browser.confirm(&page, &[("replicas", "3")]).expect(409).contains("Scale to 3 replicas"));
    assert!(browser.confirm(&page, &[("replicas", "many")]).expect(422).contains(r#"value="many""#));
    cluster.ok(&["scale", "--no-wait", "page/web", "2"]);
    assert!(browser.confirm(&page, &[("replicas", "0")]).expect(409).contains("Stops 2 of 2 replicas"));

    let token = cluster.ok(&["token", "create", "guest", "--role", "viewer", "--namespace", "page"]);
    let viewer = Browser::new(Dashboard::with_token(token.trim()));
    assert!(!viewer.read("/services/page/web", &["Replicas"]).contains("/actions/"));
    let page = viewer.read(&scale, &["Your role does not allow this action"]);
    assert!(viewer.confirm(&page, &[("replicas", "0")]).expect(403).contains(r#"value="0""#));
    assert_eq!(scene.web("page")[3], 2);
}

fn drain(scene: &Scene) {
    let node = || scene.list(&["get", "nodes"]).remove(0);
    let state = || {
        let conditions = node()["conditions"].as_array().cloned().unwrap_or_default();
        let drain = conditions.into_iter().find(|condition| condition["type"] == "draining")?;
        Some((drain["reason"].clone(), drain["deadline"].is_string()))
    };
    let object = format!("node={}", node()["name"].as_str().expect("a name"));
    let reason = r#"-it's "$HOME""#;
    let drained = Some((json!(reason), true));
    let input = [("deadline", "60"), ("reason", reason)];
    let drain = scene.browser.act("drain", &object, &input, "no other node can take it");
    assert_eq!(state(), drained);
    let uncordon = scene.browser.act("uncordon", &object, &[], "Ends the drain");
    assert_eq!(state(), None);
    scene.shell(&drain.replace(" drain ", " drain --no-wait "));
    assert_eq!(state(), drained);
    scene.shell(&uncordon);
    assert_eq!(state(), None);
}

/// Applies services, each with its metadata and the rest of its spec. Returns the number of the release.
#[track_caller]
fn release(cluster: &Cluster, services: &[(&str, &str)], code: i32) -> String {
    let documents = services.iter().map(|(metadata, spec)| {
        format!(
            "{{apiVersion: wharf/v1, kind: Service, metadata: {{{metadata}}}, spec: {{{spec}, stopGrace: 0s, \
             update: {{minReady: 1s, watch: 0s}}}}}}\n"
        )
    });
    let path = cluster.folder().join("release.yaml");
    std::fs::write(&path, Vec::from_iter(documents).join("---\n")).expect("a file");
    let applied = cluster.wharf(&["apply", "--atomic", "-o", "json", "-f", &path.to_string_lossy()]);
    assert_eq!(applied.code, code, "{applied:#?}");
    serde_json::from_str::<Value>(&applied.stdout).expect("JSON")["release"].to_string()
}

#[test]
fn pages_of_releases_keep_failed_and_working_revisions_apart() {
    let cluster = start_with_busybox();
    let browser = Browser::new(Dashboard::at_socket(&cluster.socket()));
    let deploy = |name: &str, script: &str, code| {
        let spec = format!("image: 'box:1', command: [/bin/sh, -c, '{script}']");
        release(&cluster, &[(&format!("name: {name}"), &spec)], code)
    };
    let first = deploy("web", "echo first-crash; exit 127", 3);
    deploy("web", "echo first-fix; sleep 1000", 0);
    let page = browser.read(&format!("/releases/default/{first}"), &["first-crash"]);
    assert!(!page.contains("first-fix") && !page.contains("logs?revision"), "{page}");

    let second = deploy("web", "exit 2", 3);
    deploy("blog", "sleep 1000", 0);
    browser.read("/", &["A release was taken back", &format!("Release {second}<")]);
    let third = deploy("web", "sleep 2000", 0);
    browser.read("/", &["Everything is fine"]);
    browser.read(&format!("/releases/default/{third}"), &["history?from=1&amp;to=3"]);
    assert!(cluster.ok(&["rollout", "history", "web", "--revision", "3"]).contains("from revision 1"));

    let list = browser.read(&format!("/releases?search=root+{third}"), &[&format!("default/{third}\"")]);
    assert!(!list.contains(&format!("default/{first}\"")), "{list}");
}

#[test]
fn the_undo_of_a_release_shows_its_plan_or_its_obstacle_for_each_namespace() {
    let cluster = Cluster::start();
    let browser = Browser::new(Dashboard::at_socket(&cluster.socket()));
    let deploy = |image: &str| {
        let spec = format!("image: '{image}'");
        release(&cluster, &[("name: web, namespace: page", &spec), ("name: web, namespace: shell", &spec)], 0)
    };
    deploy(ONE);
    let number = deploy(TWO);
    let (page, of) =
        (format!("/releases/page/{number}"), |name| format!("namespace={name}&release={number}"));
    browser.read(&page, &["Undo in page", "Undo in shell"]);
    browser.act("undo", &of("page"), &[], &format!("page/web returns to revision 1 ({ONE})"));
    assert!(!browser.read(&page, &["undone in namespace page", "Undo in shell"]).contains("Undo in page"));
    browser.read(&format!("/actions/undo?{}", of("page")), &["was taken back already"]);
    assert_eq!(cluster.ok(&["audit"]).matches("undo").count(), 1, "dry runs are not audited");

    cluster.ok(&["set", "env", "shell/web", "MODE=other"]);
    browser.read(&format!("/actions/undo?{}", of("shell")), &["only the last change", "set or edit"]);
    cluster.ok(&["rollout", "undo", "--release", "-n", "shell"]);
    browser.act("undo", &of("shell"), &[], "shell/web returns to revision 1");
    assert!(!browser.read(&page, &["undone"]).contains("/actions/undo"));

    // No node knows whether an image has changed a path that all hosts share.
    let path = cluster.folder().join("db");
    let [_, upgrade] = [ONE, TWO].map(|image| {
        let spec = format!(
            "image: '{image}', mounts: [{{target: /data, hostPath: {{path: {path:?}, create: true, readOnly: false, pin: false}}}}]"
        );
        release(&cluster, &[("name: db", &spec)], 0)
    });
    let query = format!("namespace=default&release={upgrade}");
    browser.read(&format!("/actions/undo?{query}"), &["--downgrade=db", "may have changed its database"]);
    browser.act("undo", &query, &[], "Downgrade, and undo");
    assert!(cluster.ok(&["describe", "db"]).contains(ONE));
}

#[test]
fn volumes_are_backed_up_and_restored_together_from_the_page_of_one() {
    const PAGE: &str = "/volumes/default/data.1";
    const LIST: &str = "/volumes/default/data.1/backups";
    const DATA: &str = "namespace=default&name=data.1";
    const DB: &str = "{apiVersion: wharf/v1, kind: Service, metadata: {name: db}, spec: {image: 'box:1', \
        command: [/bin/sleep, '1000'], stopGrace: 0s, update: {minReady: 0s, watch: 0s}, \
        mounts: [{target: /data, volume: data}, {target: /log, volume: log}]}}";
    let cluster = start_with_busybox();
    let browser = Browser::new(Dashboard::at_socket(&cluster.socket()));
    let shell = |script: &str| cluster.wharf(&["exec", "db", "--", "/bin/sh", "-c", script]);
    let until = |path: &str, is_ready: fn(&str) -> bool| {
        wait_for(path, SOON, || {
            let page = browser.read(path, &[]);
            if is_ready(&page) { Ok(()) } else { Err(page) }
        })
    };
    assert_eq!(cluster.apply("db", DB).code, 0);
    browser.read("/", &["Volumes without a backup: data.1, log.1."]);
    browser.read(PAGE, &["No destination"]);
    let [folder, key] = ["backups", "key"].map(|name| cluster.folder().join(name).display().to_string());
    std::fs::create_dir(&folder).expect("a folder");
    cluster.ok(&["backup", "setup", &folder, "--key", &key]);
    assert!(!browser.read("/", &[]).contains("without a backup"));

    assert_eq!(shell("echo saved >/data/x; echo saved >/log/x").code, 0);
    assert_eq!(browser.act("backup", DATA, &[], "A backup of data.1"), "wharf backup now default/data.1");
    until(PAGE, |page| !page.contains("Backup: "));
    let list = browser.read(LIST, &["Restore"]);
    assert!(!list.contains("deleted volume"), "{list}");
    let newest = format!("{DATA}&backup={}", between(&list, "backup=", "\""));
    assert_eq!(shell("echo later >/data/x; echo later >/log/x").code, 0);
    assert!(!browser.read(PAGE, &[]).contains("Restored on"));
    browser.act("restore", &newest, &[], "log.1 returns as of <time");
    wait_for("the restored files", SOON, || {
        let read = shell("cat /data/x /log/x");
        if read.stdout == "saved\nsaved\n" { Ok(()) } else { Err(read) }
    });
    browser.read(PAGE, &["Restored on <time", "wharf volume adopt data.1 --copy"]);

    let token = cluster.ok(&["token", "create", "guest", "--role", "viewer"]);
    let viewer = Browser::new(Dashboard::with_token(token.trim()));
    assert!([PAGE, LIST].iter().all(|path| !viewer.read(path, &[]).contains("/actions/")));

    std::fs::rename(&folder, format!("{folder}.gone")).expect("the folder");
    browser.act("backup", DATA, &[], "A backup of data.1");
    until(PAGE, |page| page.contains("Backup: failed"));
    cluster.end();
}
