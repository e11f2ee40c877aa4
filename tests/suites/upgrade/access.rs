//! Tokens and namespaces during and after an upgrade. These checks use the cluster of `rolling`.

use tests::{ProcessCluster, cli::Cli, cluster::output_of, jobs::expect, program};

use crate::upgrade::{Service, before_jobs, ok};

const CREATE_CI: [&str; 7] = ["token", "create", "job", "--role", "ci", "--namespace", "default"];

/// Returns the token of a deployer for one namespace, as the recipes of the old version create it.
pub fn create_deployer(cluster: &ProcessCluster) -> String {
    cluster
        .ok(&["token", "create", "deploy", "--role", "deployer", "--namespace", "default"])
        .trim()
        .to_owned()
}

/// Checks that no server accepts a protection or a receiver while one is old. An old server would silently drop it.
pub fn check_refusals(cluster: &ProcessCluster, servers: &[&str]) {
    let path = cluster.folder().join("limited.yaml").display().to_string();
    let limited =
        "{apiVersion: wharf/v1, kind: Namespace, metadata: {name: team}, spec: {limits: {replicas: 1}}}";
    std::fs::write(&path, limited).expect("the manifest");
    let address = cluster.folder().join("address").display().to_string();
    std::fs::write(&address, "https://chat.test/hook").expect("the address");
    let notify = ["notify", "add", "ops", "--address-file", &address];
    for server in servers {
        for args in [&CREATE_CI[..], &["apply", "-f", &path], &notify] {
            expect(&cluster.ask_by(&program(), server, args), 1, &["upgrade"]);
        }
    }
}

/// Checks that the deployer can still mount a folder of the host, also beside a token of the role `ci`, which cannot.
pub fn check_after_upgrade(cluster: &ProcessCluster, server: &str, deployer: &str) {
    let ci = Cli::with_token(ok(cluster, &program(), server, &CREATE_CI).trim());
    let folder = cluster.folder().join("mounted");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("file"), "of the host").expect("a file");
    let mount = format!("mounts: [{{target: /host, hostPath: {{path: {}}}}}, ", folder.display());
    let service = Service { home: None, replicas: 1, ..Service::at_home("mounting") };
    let path = service.write(cluster);
    std::fs::write(&path, service.manifest().replace("mounts: [", &mount)).expect("the manifest");

    let apply = ["apply", "--wait", "--timeout", "2m", "-f", &path];
    expect(&ci.run(&apply), 1, &["spec.mounts[0].hostPath", "hostPaths"]);
    let as_before = |args: &[&str]| output_of(&mut cluster.from_afar(&[("WHARF_TOKEN", deployer)], args));
    expect(&as_before(&apply), 0, &[]);
    expect(&as_before(&["exec", "mounting", "--", "/bin/cat", "/host/file"]), 0, &["of the host"]);

    // The old command line reads revisions with their authors.
    ci.ok(&["rollout", "restart", "side", "--wait"]);
    ok(cluster, &before_jobs(), server, &["rollout", "history", "side"]);
}
