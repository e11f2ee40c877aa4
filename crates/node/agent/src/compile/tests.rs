//! Golden files for whole specs, and tables for the rules that users depend on. `UPDATE_EXPECT=1` writes the golden
//! files.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    Bytes, Capabilities, Desired, ImageRef, MilliCpu, Mount, NfsExport, ReplicaId, ReplicaTemplate,
    Resources, RevisionNumber, ServiceKey, Slot,
};

use super::*;

pub(crate) fn container(name: &str) -> ContainerSpec {
    ContainerSpec::new(name.parse().unwrap(), ImageRef::named("shop/web:1"))
}

fn image() -> ImageConfig {
    ImageConfig {
        entrypoint: vec!["/bin/web".into()],
        cmd: vec!["serve".into()],
        env: vec!["PATH=/bin".into(), "MODE=image".into(), "WHARF_SLOT=9".into()],
        working_dir: "srv".into(),
        ..ImageConfig::default()
    }
}

pub(crate) fn assignment(main: &ContainerSpec) -> Assignment {
    let template = ReplicaTemplate::new(main.clone());
    Assignment {
        replica: ReplicaId(7),
        service: ServiceKey { namespace: "shop".parse().unwrap(), name: "web".parse().unwrap() },
        slot: Slot::new(3).unwrap(),
        revision: RevisionNumber(2),
        desired: Desired::Running,
        template: Arc::new(template),
        volumes: Default::default(),
        is_stop_first: false,
        restriction: None,
        attempt: None,
        skips_scripts: false,
        is_finishing: false,
        keeps_files: false,
        guarded_volumes: Vec::new(),
        allows_socketcall: false,
        instruction: Default::default(),
        check_timing: Default::default(),
        initializes: false,
        initializes_until_listening: false,
    }
}

fn compiled(container: &ContainerSpec, image: &ImageConfig, user: &User) -> Result<Spec, CompileError> {
    let assignment = assignment(container);
    let files = EtcFiles {
        hosts: "/run/wharf/replicas/7/hosts".into(),
        hostname: "/run/wharf/replicas/7/hostname".into(),
        resolv_conf: "/run/wharf/replicas/7/resolv.conf".into(),
    };
    compile(&Source {
        assignment: &assignment,
        container,
        image,
        user,
        node: &"alpha".parse().unwrap(),
        files: &files,
        values: &ContainerValues::default(),
        network_namespace: Path::new("/run/wharf/netns/7"),
        ids: None,
        rlimits: Vec::new(),
    })
}

fn root() -> User {
    User { uid: 0, gid: 0, additional_gids: vec![], home: "/root".into() }
}

fn check(name: &str, container: &ContainerSpec, user: &User) {
    let spec = compiled(container, &image(), user).unwrap();
    let mut json = serde_json::to_value(&spec).unwrap();
    // The type of the spec does not preserve the order of capabilities.
    for set in json["process"]["capabilities"].as_object_mut().unwrap().values_mut() {
        set.as_array_mut().unwrap().sort_by_key(|name| name.to_string());
    }
    let text = serde_json::to_string_pretty(&json).unwrap() + "\n";
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("src/compile/{name}.json"));
    expect_test::expect_file![path].assert_eq(&text);
}

#[test]
fn compiles_a_container_with_defaults() {
    check("plain", &container("main"), &root());
}

#[test]
fn compiles_a_container_with_all_settings() {
    let mut asks = container("main");
    asks.command = Some(vec!["/bin/sh".into()]);
    asks.args = Some(vec!["-c".into(), "sleep 1".into()]);
    asks.working_dir = Some("/tmp".into());
    asks.env = BTreeMap::from([("MODE".into(), "manifest".into()), ("HOME".into(), "/nowhere".into())]);
    asks.resources = Resources {
        cpu: Some(MilliCpu(250)),
        memory: Some(Bytes(64 << 20)),
        pids: Some(20),
        ..Resources::default()
    };
    asks.mounts = vec![
        Mount::HostPath {
            source: "/srv/data".into(),
            target: "/cache/data".into(),
            read_only: true,
            create: false,
            exclusive: false,
            pin: None,
        },
        Mount::Tmpfs { target: "/cache".into(), size: Bytes(1 << 20) },
    ];
    let export = NfsExport { server: "fd00::5".into(), path: "/a,b".into(), read_only: true, create: true };
    asks.mounts.push(Mount::Nfs { export, target: "/shared".into() });
    asks.read_only_rootfs = true;
    asks.capabilities.drop.insert("ALL".into());
    asks.capabilities.add.insert("NET_ADMIN".into());
    let user = User { uid: 1000, gid: 100, additional_gids: vec![4, 33], home: "/srv/web".into() };
    check("full", &asks, &user);
}

#[test]
fn containers_that_can_exceed_their_reservation_are_oom_killed_first() {
    let (small, large) = (Some(Bytes(1 << 20)), Some(Bytes(2 << 20)));
    for (memory, reserved, expected) in
        [(large, None, None), (large, large, None), (large, small, Some(500)), (None, large, Some(500))]
    {
        let mut asks = container("main");
        (asks.resources.memory, asks.resources.reserve.memory) = (memory, reserved);
        let spec = compiled(&asks, &image(), &root()).unwrap();
        assert_eq!(spec.process().as_ref().unwrap().oom_score_adj(), expected, "{memory:?} {reserved:?}");
    }
}

#[test]
fn command_and_args_follow_the_rules_of_kubernetes() {
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    for (command, args, expected) in [
        (None, None, "/bin/web serve"),
        (None, Some("check"), "/bin/web check"),
        (Some("/bin/sh -c"), None, "/bin/sh -c"),
        (Some("/bin/sh -c"), Some("true"), "/bin/sh -c true"),
        (None, Some(""), "/bin/web"),
    ] {
        let mut asks = container("main");
        (asks.command, asks.args) = (command.map(words), args.map(words));
        let spec = compiled(&asks, &image(), &root()).unwrap();
        let argv = spec.process().as_ref().unwrap().args().clone().unwrap();
        assert_eq!(argv, words(expected), "{command:?} {args:?}");
    }
}

#[test]
fn errors_name_the_container_and_the_invalid_setting() {
    let refused = compiled(&container("main"), &ImageConfig::default(), &root()).unwrap_err().to_string();
    assert!(refused.contains("container main") && refused.contains("set `command`"), "{refused}");
    let mut asks = container("main");
    asks.capabilities.add.insert("FLY".into());
    let refused = compiled(&asks, &image(), &root()).unwrap_err().to_string();
    assert!(refused.contains("capability \"FLY\""), "{refused}");
}

#[test]
fn accepts_all_capabilities_of_the_model() {
    for (number, name) in Capabilities::ALL.into_iter().enumerate() {
        // The runtime finds the number of a capability in this way.
        let bits = rustix::thread::CapabilitySet::from_name(name).map(|set| set.bits());
        assert_eq!(bits, Some(1 << number), "{name}");
        let mut asks = container("main");
        asks.capabilities.add.insert(name.into());
        assert!(compiled(&asks, &image(), &root()).is_ok(), "{name}");
    }
}

#[test]
fn refuses_an_unknown_stop_signal_unless_the_manifest_sets_one() {
    let signal = |manifest: Option<u8>, image_says: Option<&str>| {
        let container = ContainerSpec { stop_signal: manifest, ..container("main") };
        let image = ImageConfig { stop_signal: image_says.map(str::to_owned), ..image() };
        stop_signal(&container, &image).map_err(|error| error.to_string())
    };
    assert_eq!(signal(None, None), Ok(15));
    assert_eq!(signal(None, Some("SIGQUIT")), Ok(3));
    assert_eq!(signal(None, Some("SIGRTMIN+3")), Ok(37), "what images of systemd ask for");
    assert_eq!(signal(Some(2), Some("SIGBOGUS")), Ok(2));
    let refused = signal(None, Some("SIGBOGUS")).unwrap_err();
    for part in ["container main", "shop/web:1", "\"SIGBOGUS\"", "`stopSignal`"] {
        assert!(refused.contains(part), "{refused}");
    }
}

#[test]
fn a_container_that_adds_all_capabilities_gets_those_of_the_host() {
    use oci::Capability::{Chown, NetRaw, SysAdmin};
    let mut asks = container("main");
    asks.capabilities.add.extend(Capabilities::ALL.map(str::to_owned));
    asks.capabilities.add.remove("NET_RAW");
    assert!(!host_access::adds_all_capabilities(&asks), "a capability that is named must not be left out");
    asks.capabilities.drop.insert("NET_RAW".to_owned());
    assert!(host_access::adds_all_capabilities(&asks));
    let mut spec = compiled(&asks, &image(), &root()).unwrap();
    host_access::limit_capabilities(&mut spec, &[Chown, NetRaw, SysAdmin].into());
    let sets = spec.process().as_ref().unwrap().capabilities().as_ref().unwrap();
    assert_eq!([sets.bounding(), sets.permitted(), sets.effective()], [&Some([Chown, SysAdmin].into()); 3]);
}
