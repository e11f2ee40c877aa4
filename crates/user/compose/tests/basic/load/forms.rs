//! YAML, scalars and the short forms within one file.

use serde_json::{Value as Json, json};

use super::{check, loaded, web};
use crate::memory::Memory;

#[track_caller]
fn check_key(key: &str, written: &str, expected: Json) {
    check(&web(&format!("{key}: {written}")).request(), json!({ format!("services/web/{key}"): expected }));
}

#[test]
fn unquoted_scalars_have_the_text_that_compose_prints() {
    for (written, expected) in [
        ("010, 0o17, 0x1F, 0b11, 1_000, +5, 08, -0, 0", "8|15|31|3|1000|5|8|-0|0"),
        ("1.10, 1., .5, 1e3, 1234567.0, 0.00001, 1e400", "1.1|1|0.5|1000|1.234567e+06|1e-05|1e400"),
        ("12345678901234567890, 99999999999999999999", "12345678901234567890|1e+20"),
        ("yes, off, True, 22:22, 1.2.3, _1, +inf", "yes|off|true|22:22|1.2.3|_1|+inf"),
        ("'010', !!str 1.10, !!int '010', !override 010", "010|1.10|8|010"),
        (
            "2024-1-2, 2023-02-29, 2024-01-02T10:00:00",
            "2024-01-02 00:00:00 +0000 UTC|2023-02-29|2024-01-02T10:00:00",
        ),
        ("2024-01-02T10:00:00.50+02:00", "2024-01-02 10:00:00.5 +0200 +0200"),
    ] {
        check_key("x-values", &format!("[{written}]"), expected.split('|').collect());
    }
}

#[test]
fn merge_keys_prefer_own_entries_and_then_earlier_maps() {
    let text = "
x-a: &a { image: &name a, user: a }
x-b: &b { user: b, hostname: b, labels: { *name : key } }
services:
  one: { image: own, <<: [*a, *b] }
  two: { <<: { <<: *b, user: inner } }
";
    let expected = json!({
        "services/one/image": "own", "services/one/user": "a", "services/one/labels": { "a": "key" },
        "services/two/user": "inner", "services/two/hostname": "b", "x-a/user": "a",
    });
    check(&Memory::of(&[("compose.yaml", text)]).request(), expected);
}

#[test]
fn yaml_that_only_the_parser_of_compose_accepts_is_read_and_keeps_its_positions() {
    let text = r##"services:
  web:
    command: [
  "wget", -O, -,
  url, -]
    entrypoint: "one
  two"
    user: "it\'s \\"#comment
    hostname: several
      lines
"##;
    let memory = Memory::of(&[("compose.yaml", text)]);
    let expected = json!({
        "services/web/command": ["wget", "-O", "-", "url", "-"], "services/web/entrypoint": ["one", "two"],
        "services/web/user": "it's \\", "services/web/hostname": "several lines",
    });
    check(&memory.request(), expected);
    let project = loaded(&memory.request());
    let place = project.root.at(&["services", "web", "command"]).unwrap().items()[3].place();
    assert_eq!((place.line, place.column, place.length, place.text.as_deref()), (5, 3, 3, Some("  url, -]")));
}

#[test]
fn commands_are_split_without_a_shell() {
    for (text, expected) in [
        ("", json!([])),
        (r#"a  'b c'd "e \" f" "" \n '\n' #g"#, json!(["a", "b cd", "e \" f", "", "\n", "\\n", "#g"])),
        ("a `b; c` $$(d \"e\")", json!(["a", "`b; c`", "$(d \"e\")"])),
        ("a 'b && c' && d", json!(["a", "b && c"])),
        ("a 2>b", json!(["a"])),
    ] {
        check_key("command", &json!(text).to_string(), expected);
    }
    check_key("healthcheck", "{ test: a || b }", json!({ "test": ["CMD-SHELL", "a || b"] }));
    check_key(
        "pre_start",
        "[{ command: a b, environment: [A=1] }]",
        json!([{ "command": ["a", "b"], "environment": { "A": "1" } }]),
    );
}

#[test]
fn ports_have_one_entry_for_each_target() {
    let tcp = |published: &str, target: &str| json!({ "published": published, "target": target, "protocol": "tcp" });
    for (written, expected) in [
        ("80, ':80'", json!([{ "target": "80", "protocol": "tcp" }])),
        (
            "22:22, 80-81:90-91, 8000-8005:80",
            json!([tcp("22", "22"), tcp("80", "90"), tcp("81", "91"), tcp("8000-8005", "80")]),
        ),
        ("'0.0.0.0:1:2', { target: 2, published: 1 }", json!([tcp("1", "2")])),
        (
            "'[::1]:1:2/UDP'",
            json!([{ "host_ip": "::1", "published": "1", "target": "2", "protocol": "udp" }]),
        ),
        ("'127.0.0.1::2'", json!([{ "host_ip": "127.0.0.1", "target": "2", "protocol": "tcp" }])),
    ] {
        check_key("ports", &format!("[{written}]"), expected);
    }
}

#[test]
fn mounts_have_absolute_paths() {
    let text = "
services:
  web:
    volumes: [/anonymous, 'data:/data/:nocopy', '../up:/up:ro,z', '~/home:/home', { type: bind, source: /a/, target: /a }]
    secrets: [key, { source: key, target: other, mode: 0440 }]
    configs: [{ source: site, mode: '440' }]
    devices: ['/dev/a:/dev/b', vendor.test/gpu=all]
volumes: { data: { external: { name: old } } }
secrets: { key: { file: key.txt } }
configs: { site: { environment: HOME } }
";
    let memory = Memory::of(&[("compose.yaml", text)]);
    let mut request = memory.request();
    request.variables.insert("HOME".into(), "/home/me".into());
    let expected = json!({
        "services/web/volumes": [
            { "type": "volume", "target": "/anonymous" },
            { "type": "volume", "source": "data", "target": "/data", "volume": { "nocopy": "true" } },
            { "type": "bind", "source": "/up", "target": "/up", "read_only": "true", "x-relative": "true",
              "bind": { "selinux": "z", "create_host_path": "true" } },
            { "type": "bind", "source": "/home/me/home", "target": "/home", "bind": { "create_host_path": "true" } },
            { "type": "bind", "source": "/a", "target": "/a" },
        ],
        "services/web/secrets": [
            { "source": "key", "target": "/run/secrets/key" },
            { "source": "key", "target": "/run/secrets/other", "mode": "0440" },
        ],
        "services/web/configs": [{ "source": "site", "target": "/site", "mode": "0440" }],
        "services/web/devices/0": { "source": "/dev/a", "target": "/dev/b", "permissions": "rwm" },
        "services/web/devices/1/target": "vendor.test/gpu=all",
        "volumes/data": { "external": "true", "name": "old" },
        "secrets/key/file": "/project/key.txt",
        "configs/site/content": "/home/me",
    });
    check(&request, expected);
}

#[test]
fn other_short_forms_are_expanded() {
    check_key(
        "environment",
        "[A=1, B=x=y, A=2, C=, UNSET]",
        json!({ "A": "2", "B": "x=y", "C": "", "UNSET": null }),
    );
    check_key("labels", "[a, b=1]", json!({ "a": "", "b": "1" }));
    check_key("extra_hosts", "['a:::1', 'b=[::2],192.0.2.1']", json!(["a=::1", "b=::2", "b=192.0.2.1"]));
    check_key("extra_hosts", "{ a: [192.0.2.1, '::1'] }", json!(["a=192.0.2.1", "a=::1"]));
    check_key("tmpfs", "/run", json!(["/run"]));
    check_key("dns", "''", json!([]));
    check_key("gpus", "all", json!([{ "count": "all" }]));
    check_key("build", "./app", json!({ "context": "/project/app" }));
    check_key("build", "{ args: [A=1] }", json!({ "context": "/project", "args": { "A": "1" } }));
    check_key("build", "https://git.test/app.git", json!({ "context": "https://git.test/app.git" }));
}

#[test]
fn dependencies_and_the_default_network_are_implied() {
    let text = "
services:
  web: { links: ['db:database', cache], volumes_from: ['files:ro', 'container:x'], depends_on: { db: { condition: service_healthy } } }
  db: { networks: [back] }
  cache: { network_mode: 'service:db' }
  files:
networks: { back: }
";
    let linked = json!({ "condition": "service_started", "required": "true", "restart": "true" });
    let expected = json!({
        "services/web/depends_on": {
            "db": { "condition": "service_healthy", "required": "true" },
            "cache": linked,
            "files": { "condition": "service_started", "required": "true" },
        },
        "services/web/networks": { "default": {} },
        "services/db/networks": { "back": {} },
        "services/cache": { "network_mode": "service:db", "depends_on": { "db": linked } },
        "networks": { "back": {}, "default": {} },
    });
    check(&Memory::of(&[("compose.yaml", text)]).request(), expected);
}
