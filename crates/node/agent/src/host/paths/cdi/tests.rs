use error_chain::chain;

use super::*;

const GPU: &str = "
cdiVersion: 0.7.0
kind: example.test/gpu
devices:
  - name: 0
    containerEdits:
      deviceNodes: [{ path: /dev/dri/card0, hostPath: /dev/full, permissions: r, gid: 44 }]
      additionalGids: [0, 44]
  - name: numbered
    containerEdits: { deviceNodes: [{ path: /dev/absent, type: c, major: 1, minor: 7 }] }
  - { name: unplugged, containerEdits: { deviceNodes: [{ path: /dev/absent }] } }
  - { name: old, containerEdits: { mounts: [{ hostPath: /absent.so.1, containerPath: /lib.so }] } }
  - { name: late, containerEdits: { hooks: [{ hookName: poststop, path: /bin/sh }] } }
  - { name: cache, containerEdits: { intelRdt: { closID: a } } }
containerEdits:
  env: [GPU=yaml]
  hooks: [{ hookName: createContainer, path: /bin/sh, args: [sh, -c, ':'] }]
";

/// Looks for a device in files whose names start with `etc/` or `run/`.
fn look_up(name: &str, files: &[(&str, &str)]) -> Result<Edits, String> {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let mut edits = Edits::default();
    let added = add_device(&mut edits, name, &[&root.path().join("etc"), &root.path().join("run")]);
    added.map(|()| edits).map_err(|error| chain(&error).replace(&format!("{}/", root.path().display()), ""))
}

#[test]
fn device_gets_its_own_edits_and_those_of_its_file() {
    let edits = look_up("example.test/gpu=0", &[("etc/a.yaml", GPU), ("etc/broken.json", "{")]).unwrap();
    let [node] = &edits.nodes[..] else { panic!("{edits:?}") };
    assert_eq!((node.path().to_str(), node.major(), node.minor()), (Some("/dev/dri/card0"), 1, 7));
    assert_eq!((node.gid(), edits.rules[0].access().as_deref()), (Some(44), Some("r")));
    assert_eq!((edits.gids, edits.env, edits.hooks.len()), (vec![44], vec!["GPU=yaml".to_owned()], 1));
    assert_eq!(look_up("example.test/gpu=numbered", &[("etc/a.yaml", GPU)]).unwrap().nodes[0].minor(), 7);
}

#[test]
fn empty_edits_of_unknown_kinds_are_accepted_and_mounts_are_nosuid() {
    let mounts = "  netDevices: []\n  intelRdt: null\n  mounts: [{ hostPath: /bin/sh, containerPath: /a, options: [bind] }]\n";
    let edits = look_up("example.test/gpu=0", &[("etc/a.yml", &format!("{GPU}{mounts}"))]).unwrap();
    assert_eq!(edits.mounts[0].options().as_deref().unwrap(), ["nosuid", "bind"]);
}

#[test]
fn generated_specs_take_precedence_over_static_ones() {
    let json =
        r#"{"kind":"example.test/gpu","devices":[{"name":"0","containerEdits":{"env":["GPU=json"]}}]}"#;
    let edits = look_up("example.test/gpu=0", &[("etc/a.yaml", GPU), ("run/a.json", json)]).unwrap();
    assert_eq!(edits.env, ["GPU=json"]);
}

#[test]
fn errors_name_the_file_and_the_cause() {
    let files = [("etc/a.yaml", GPU), ("etc/broken.json", "{")];
    for (device, expected) in [
        ("1", "(etc/a.yaml has 0, numbered, unplugged, old, late, cache) (etc/broken.json cannot be read: "),
        ("unplugged", "etc/a.yaml names /dev/absent, which is missing"),
        ("old", "etc/a.yaml names /absent.so.1, which is missing"),
        ("late", "etc/a.yaml needs \"poststop\""),
        ("cache", "etc/a.yaml needs \"intelRdt\""),
    ] {
        let error = look_up(&format!("example.test/gpu={device}"), &files).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let twice = look_up("example.test/gpu=0", &[("etc/a.yaml", GPU), ("etc/b.yaml", GPU)]).unwrap_err();
    assert!(twice.starts_with("both etc/a.yaml and etc/b.yaml define"), "{twice}");
}
