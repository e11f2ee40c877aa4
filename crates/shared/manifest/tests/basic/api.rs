//! Parsing several files together, and checking and comparing services.

use manifest::{Errors, Source};
use model::CountOrPercent;

fn hello(name: &str) -> String {
    format!(
        "apiVersion: wharf/v1\nkind: Service\nmetadata: {{ name: {name} }}\nspec: {{ image: web:1, ports: [{{ name: http, port: 80, publish: 80 }}] }}\n"
    )
}

fn messages(errors: &Errors) -> Vec<&str> {
    errors.problems().iter().map(|problem| problem.message.as_str()).collect()
}

#[test]
fn rejects_conflicts_between_files_that_are_applied_together() {
    let (a, b) = (hello("a"), hello("b"));
    let sources = [("1.yaml", &a), ("2.yaml", &b), ("3.yaml", &a)].map(|(name, text)| Source { name, text });
    let errors = manifest::parse_all(&sources).unwrap_err();
    let expected = [
        "the service `a` is declared twice",
        "the services `a` and `b` both publish 80/tcp",
        "the services `a` and `a` both publish 80/tcp",
    ];
    assert_eq!(messages(&errors), expected);
    let problem = &errors.problems()[0];
    assert_eq!(problem.at.as_ref().unwrap().source_name, "3.yaml");
    assert_eq!(problem.related.as_ref().unwrap().0.source_name, "1.yaml");
}

#[test]
fn reports_the_errors_of_all_files_at_once() {
    let sources =
        [("1.yaml", "a: 1"), ("2.yaml", ""), ("3.yaml", "\t")].map(|(name, text)| Source { name, text });
    let errors = manifest::parse_all(&sources).unwrap_err();
    let sources: Vec<&str> = errors.problems().iter().map(|problem| problem.source_name.as_str()).collect();
    for name in ["1.yaml", "2.yaml", "3.yaml"] {
        assert!(sources.contains(&name), "{errors}");
    }
}

#[test]
fn counts_errors_beyond_the_limit() {
    let items: String = (0..80).map(|i| format!("  unknown{i}x: 1\n")).collect();
    let text = hello("web")
        .replace("spec: { image: web:1, ports: [{ name: http, port: 80, publish: 80 }] }\n", "spec:\n");
    let errors = manifest::parse("x", &format!("{text}  image: web:1\n{items}")).unwrap_err();
    assert_eq!(errors.problems().len(), Errors::SHOWN);
    assert!(errors.to_string().ends_with("\nerror: 30 more not shown\n"), "{errors}");
}

#[test]
fn rejects_specs_that_no_manifest_can_contain() {
    let good = manifest::parse("x", &hello("web")).unwrap().into_services().remove(0);
    assert_eq!(manifest::check(&good), Ok(()));

    let mut bad = good.clone();
    bad.spec.replicas = 10_001;
    bad.spec.update.max_surge = CountOrPercent::Count(0);
    let errors = manifest::check(&bad).unwrap_err();
    let expected = [
        "`spec.replicas` must be a whole number from 0 to 10000, not 10001",
        "`maxSurge` and `maxUnavailable` are both 0: no replica could ever be replaced",
    ];
    assert_eq!(messages(&errors), expected);

    let mut bad = good.clone();
    bad.spec.template.main.name = model::Name::new("other").unwrap();
    assert_eq!(
        messages(&manifest::check(&bad).unwrap_err()),
        ["the spec of `web` has values that no manifest can contain"]
    );

    // `onPartition: stop` requires a stop-first update policy.
    let mut bad = good.clone();
    bad.spec.template.on_partition = model::OnPartition::Stop;
    let errors = manifest::check(&bad).unwrap_err();
    assert!(messages(&errors)[0].contains("at most one runs"), "{:?}", messages(&errors));

    // Values that only servers set are allowed.
    let mut applied = good;
    applied.spec.template.restart_nonce = 3;
    applied.spec.template.main.image.digest = Some(digest('a'));
    assert_eq!(manifest::check(&applied), Ok(()));
}

fn digest(digit: char) -> model::Digest {
    format!("sha256:{}", digit.to_string().repeat(64)).parse().unwrap()
}

#[test]
fn diffs_contain_moved_tags_if_both_digests_are_known() {
    let manifest = manifest::parse("x", &hello("web")).unwrap().into_services().remove(0);
    let resolved = |digit| {
        let mut resolved = manifest.clone();
        resolved.spec.template.main.image.digest = Some(digest(digit));
        resolved
    };
    let (old, new) = (resolved('a'), resolved('b'));
    let changes = manifest::diff(Some((&old).into()), &new);
    let [change] = changes.as_slice() else { panic!("{changes:?}") };
    assert_eq!((change.path.as_str(), change.restarts), ("spec.image", true));
    assert_eq!(change.new.as_deref(), Some(format!("web:1 ({})", digest('b')).as_str()));
    let mut pulled = old.clone();
    pulled.spec.template.main.image.from_registry = true;
    let changes = manifest::diff(Some((&old).into()), &pulled);
    assert_eq!(changes[0].new.as_deref(), Some("web:1 (from its registry)"), "it is a new revision too");
    // An image without a digest counts as unchanged.
    assert_eq!(manifest::diff(Some((&old).into()), &manifest), []);
}
