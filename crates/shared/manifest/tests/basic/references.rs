//! References between services and jobs in several files.

use manifest::{Errors, Manifests, Source};
use proptest::prelude::*;

/// Returns a manifest with `fields` in its fourth line.
fn text(kind: &str, metadata: &str, fields: &str) -> String {
    format!(
        "apiVersion: wharf/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec: {{image: a:1, {fields}}}\n"
    )
}

/// Parses files with the names `0`, `1` and so on.
fn parse(texts: &[String]) -> Result<Manifests, Errors> {
    let names: Vec<String> = (0..texts.len()).map(|i| i.to_string()).collect();
    let sources: Vec<Source<'_>> =
        names.iter().zip(texts).map(|(name, text)| Source { name, text }).collect();
    manifest::parse_all(&sources)
}

#[test]
fn a_cycle_across_files_and_kinds_names_both_ends() {
    let texts = [
        text("Service", "proxy", "dependsOn: [web]"),
        text("Service", "web", "dependsOn: [elsewhere, migrate]"),
        text("Job", "migrate", "dependsOn: [web]"),
    ];
    let errors = parse(&texts).unwrap_err();
    let [problem] = errors.problems() else { panic!("{errors}") };
    assert_eq!(problem.message, "`dependsOn` forms a cycle: web -> migrate -> web");
    let (at, (begin, _)) = (problem.at.as_ref().unwrap(), problem.related.as_ref().unwrap());
    assert_eq!((at.source_name.as_str(), at.line), ("2", 4));
    assert_eq!((begin.source_name.as_str(), begin.line, begin.length), ("1", 4, "migrate".len()));
}

#[test]
fn equal_names_in_other_namespaces_form_no_cycle() {
    let texts =
        [text("Service", "a", "dependsOn: [b]"), text("Service", "b, namespace: shop", "dependsOn: [a]")];
    assert!(parse(&texts).is_ok());
}

#[test]
fn a_long_cycle_has_a_short_message() {
    const LENGTH: usize = 2_000;
    let link = |i: usize| text("Service", &format!("s{i}"), &format!("dependsOn: [s{}]", (i + 1) % LENGTH));
    let errors = parse(&(0..LENGTH).map(link).collect::<Vec<_>>()).unwrap_err();
    let [problem] = errors.problems() else { panic!("{errors}") };
    let cycle = "s0 -> s1 -> s2 -> s3 -> s4 -> … -> s1997 -> s1998 -> s1999 -> s0";
    assert_eq!(problem.message, format!("`dependsOn` forms a cycle: {cycle}"));
}

proptest! {
    #[test]
    fn dependencies_are_accepted_exactly_if_all_services_can_start(
        needs in proptest::collection::vec(proptest::collection::vec(0usize..12, 0..3), 6),
    ) {
        // Services from 6 on are not in the files.
        let mut started: Vec<bool> = (0..12).map(|i| i >= 6).collect();
        while let Some(next) = (0..6).find(|i| !started[*i] && needs[*i].iter().all(|need| started[*need])) {
            started[next] = true;
        }
        let service = |(i, needs): (usize, &Vec<usize>)| {
            let names: Vec<String> = needs.iter().map(|need| format!("s{need}")).collect();
            text("Service", &format!("s{i}"), &format!("dependsOn: [{}]", names.join(", ")))
        };
        let parsed = parse(&needs.iter().enumerate().map(service).collect::<Vec<_>>());
        prop_assert_eq!(parsed.is_ok(), !started.contains(&false));
    }
}
