//! The output of `compose config`.

use compose::{Reading, Request};
use serde_json::{Value as Json, json};

use crate::memory::Memory;

fn printed(text: &str, reading: Reading) -> Json {
    let files = Memory::of(&[("compose.yaml", text), (".env", "YES=yes\nPORT=81\nKEY=hidden\n")]);
    compose::load(&Request { reading, ..files.request() }).unwrap().canonical()
}

#[test]
fn the_type_of_a_value_follows_from_its_whole_path() {
    let text = "services: {options: {build: {context: ., target: '1', ulimits: {nproc: 2}}, restart: 'false', \
        init: $YES, ports: [$PORT], labels: {count: '1'}, networks: {args: {priority: 1}}, \
        volumes: [{type: tmpfs, target: /a, tmpfs: {mode: '0440'}}]}}\nnetworks: {args: {external: $YES}}";
    let document = printed(text, Reading::default());
    let own = |path: &str| document.pointer(&format!("/services/options/{path}")).cloned();
    let paths = "build/target build/ulimits/nproc restart init ports/0/target labels/count networks/args/priority \
        volumes/0/tmpfs/mode";
    assert_eq!(
        json!(Vec::from_iter(paths.split(' ').map(own))),
        json!(["1", 2, "false", true, 81, "1", 1, 0o440])
    );
    assert_eq!(document["networks"]["args"], json!({"external": true, "name": "args"}));
}

#[test]
fn without_interpolation_no_value_of_a_variable_is_printed() {
    let text = "services: {web: {image: 'web:${TAG:?}', command: 'echo $$HOME ${A:-b c}', env_file: missing.env, \
        environment: [KEY], ports: ['${PORT}:80', '${TLS}:443'], volumes: ['${DATA:-./data}:/data']}}\n\
        secrets: {key: {environment: KEY}}";
    let document = printed(text, Reading { no_interpolate: true, ..Reading::default() });
    let web = &document["services"]["web"];
    assert_eq!(
        json!([web["image"], web["command"], web["ports"], web["volumes"]]),
        json!([
            "web:${TAG:?}",
            "echo $$HOME ${A:-b c}",
            ["${PORT}:80", "${TLS}:443"],
            ["${DATA:-./data}:/data"]
        ])
    );
    assert!(!document.to_string().contains("hidden"), "{document}");
}

#[test]
fn a_relative_device_stays_one_without_an_option_for_dockers_driver() {
    let text = "volumes: {data: {driver: local, driver_opts: {type: none, o: bind, device: ./data}}}";
    let document = printed(text, Reading::default());
    assert_eq!(
        document["volumes"]["data"]["driver_opts"],
        json!({"type": "none", "o": "bind", "device": "/project/data"})
    );
    assert_eq!(document["volumes"]["data"]["x-relative"], "true");
    assert_eq!(printed(&document.to_string(), Reading::default()), document);
}
