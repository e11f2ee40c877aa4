//! The confinement of previews.

use model::{Outgoing, ServiceKey};

use crate::script::Script;

fn with_parent() -> Script {
    let mut script = Script::new();
    for line in ["tick 30", "hello n1", "apply #1 namespace:pr previews"] {
        script.line(line, "setup");
    }
    script
}

fn answer(script: &mut Script, line: &str) -> String {
    script.cluster.printer.take();
    script.line(line, "request");
    script.cluster.printer.take()
}

#[test]
fn only_services_of_previews_are_confined() {
    let mut script = with_parent();
    for (line, namespace, expected) in [
        ("apply #2 web in=shop", "shop", Outgoing::All),
        ("apply #3 web in=pr-1", "pr-1", Outgoing::NamespaceAndOutside),
        ("apply #4 web in=pr-1 say=2 amends=none", "pr-1", Outgoing::NamespaceAndOutside),
        ("apply #5 namespace:pr-1 + web in=pr-1", "pr-1", Outgoing::All),
        ("apply #6 namespace:pr-2 + web in=pr-2", "pr-2", Outgoing::All),
    ] {
        let answer = answer(&mut script, line);
        assert!(answer.contains("created") || answer.contains("goes to revision"), "{line}: {answer}");
        let key = ServiceKey { namespace: namespace.parse().unwrap(), name: "web".parse().unwrap() };
        assert_eq!(
            script.cluster.checks.state().service(&key).unwrap().spec.template.outgoing,
            expected,
            "{line}"
        );
    }
}

#[test]
fn a_preview_asks_only_a_login_with_rules_or_in_its_own_namespace() {
    let mut script = with_parent();
    script.line("apply #2 open in=shop + guarded in=shop from=nobody", "setup");
    for (number, (namespace, login, is_refused)) in (3..).zip([
        ("pr-1", "shop/open", true),
        ("pr-1", "shop/missing", true),
        ("pr-1", "shop/guarded", false),
        ("pr-1", "pr-1/missing", false),
        ("blog", "shop/open", false),
    ]) {
        let answer = answer(
            &mut script,
            &format!("dry-run #{number} web in={namespace} listen=80 route=a.test ask={login}"),
        );
        assert_eq!(answer.contains("cannot ask"), is_refused, "{namespace} and {login}: {answer}");
    }
}
