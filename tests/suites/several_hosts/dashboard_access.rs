//! Who gets into the dashboard: that of `wharf dev`, `wharf ui` with a token, and the published one.

use std::{fs, time::Duration};

use rustix::process::Signal;
use tests::{
    Cluster, Hosts,
    cli::Cli,
    cluster::{output_of, signal},
    curl::{Curl, Response},
    dashboard::Dashboard,
    wait_for,
};

const SERVICE: &str = "wharf-dashboard/dashboard";
const ORIGIN: &str = "origin: https://dash.test";
const PAGE: &str = "https://dash.test/nodes";

/// A browser with the cookies in a file.
struct Visitor {
    curl: Curl,
    jar: String,
}

impl Visitor {
    fn request(&self, options: &[&str], url: &str) -> Response {
        self.curl.request(&[&["--cookie", &self.jar, "--cookie-jar", &self.jar], options].concat(), url)
    }

    fn sign_in(&self, token: &str, next: &str) -> Response {
        let (token, next) = (format!("token={token}"), format!("next={next}"));
        let form = ["--header", ORIGIN, "--data-urlencode", &token, "--data-urlencode", &next];
        self.request(&form, "https://dash.test/sign-in")
    }

    fn wait_for_nodes(&self, url: &str) {
        wait_for(&format!("the nodes at {url}"), Duration::from_secs(60), || {
            let page = self.request(&["--location"], url);
            if page.status == 200 && page.body.contains("host-3") { Ok(()) } else { Err(page) }
        });
    }
}

/// Sends more failed sign-ins at once than a server has places for one address.
fn check_sign_ins_during_failed_ones(visitor: &Visitor, valid: &str, revoked: &str) {
    let mut failing = visitor.curl.command();
    failing.args(["--parallel", "--parallel-max", "100", "--header", ORIGIN, "--data"]);
    failing.arg(format!("token={}", revoked.trim())).arg("https://dash.test/sign-in?[1-200]");
    let failed = std::thread::scope(|scope| {
        let failed = scope.spawn(|| output_of(&mut failing));
        while !failed.is_finished() {
            assert_eq!(visitor.sign_in(valid, "/nodes").location, PAGE);
        }
        failed.join().expect("the output of curl")
    });
    assert!(failed.stdout.contains("it was revoked"), "{failed:?}");
}

#[test]
fn sessions_of_the_dashboard_outlive_replicas_and_servers_but_not_their_token() {
    let hosts = Hosts::of_prepared_dev(Cluster::prepare(&[]).with_whole_demo_image(), 3);
    let (cluster, folder) = (&hosts.cluster, hosts.cluster.folder());
    let published = cluster.ok(&["ui", "publish", "dash.test", "--local-certificate"]);
    assert!(published.contains("https://dash.test"), "{published}");
    let authority = folder.join("ca.pem");
    fs::write(&authority, cluster.ok(&["proxy", "ca"])).expect("a file");
    let visitor = |name: &str, curl| Visitor { curl, jar: folder.join(name).display().to_string() };
    let [oncall, support] =
        ["oncall", "support"].map(|name| visitor(name, Curl::at(hosts.address(2), &authority)));
    let [of_dev, of_ui] = ["dev-jar", "ui-jar"].map(|name| visitor(name, Curl::local(&authority)));
    let printed = cluster.log("dev.log");
    let address = printed.split_whitespace().find(|word| word.contains("wharf-key=")).expect("an address");
    of_dev.wait_for_nodes(&address.replace("/?", "/nodes?"));

    // The tokens name only the server that is lost later.
    let lost = format!("{}:7400", hosts.address(3));
    let token = |name| cluster.ok(&["token", "create", name, "--role", "viewer", "--address", &lost, "-q"]);
    let [oncall_token, support_token] = ["oncall", "support"].map(token);
    assert_eq!(Cli::with_token(&oncall_token).ok(&["whoami"]), "oncall: viewer everywhere\n");
    assert_eq!(oncall.request(&[], PAGE).location, "https://dash.test/sign-in?next=%2Fnodes");
    let pasted = format!("  {}\r\n {}", &oncall_token[..60], &oncall_token[60..]);
    assert_eq!(oncall.sign_in(&pasted, "/nodes").location, PAGE);
    assert_eq!(support.sign_in(&support_token, "//other.test/").location, "https://dash.test/");
    assert!(support.request(&[], PAGE).expect(200).contains("support"));

    let deployer = Cli::with_token(&cluster.ok(&["token", "create", "eve", "--role", "deployer", "-q"]));
    for command in [&["ui", "unpublish"][..], &["exec", SERVICE, "--", "/wharf", "version"]] {
        let refused = deployer.run(command);
        assert!(refused.stderr.contains("needs at least admin everywhere"), "{refused:?}");
    }

    cluster.ok(&["token", "revoke", "support"]);
    support.curl.wait_for(401, &["--cookie", &support.jar, "--header", "wharf-live: 1"], PAGE);
    support.curl.wait_for(303, &["--cookie", &support.jar], PAGE);
    check_sign_ins_during_failed_ones(&oncall, &oncall_token, &support_token);

    cluster.ok(&["restart", SERVICE, "--wait"]);
    assert!(oncall.request(&[], PAGE).expect(200).contains("viewer everywhere"));
    assert!(cluster.ok(&["ui", "publish"]).contains("unchanged"));

    let ui = Dashboard::with_token(oncall_token.trim());
    let of_ui_address = ui.address.replace("/?", "/nodes?");
    of_ui.wait_for_nodes(&of_ui_address);
    let server = hosts.server(3);
    signal(server, Signal::STOP);
    of_ui.wait_for_nodes(&of_ui_address);
    oncall.wait_for_nodes(PAGE);
    signal(server, Signal::CONT);

    oncall.request(&["--header", ORIGIN, "--data", ""], "https://dash.test/sign-out").expect(303);
    oncall.request(&[], PAGE).expect(303);
    hosts.wait_until_all_answer();
    cluster.ok(&["token", "revoke", "oncall"]);
    of_ui.curl.wait_for(403, &["--cookie", &of_ui.jar, "--location"], &of_ui_address);
    drop(ui);
    cluster.ok(&["ui", "unpublish"]);
    assert_ne!(cluster.wharf(&["describe", SERVICE]).code, 0);
    hosts.end();
}
