//! Namespaces and their rules.

use manifest::{DeclaredNamespace, Inputs, Source, Style, TargetNamespace};
use model::{Declaration, Name, NamespaceDeclaration};
use proptest::prelude::*;

use crate::generated::{declaration, routes::domains};

fn parse(text: &str) -> NamespaceDeclaration {
    match manifest::parse("shop.yaml", text).unwrap().objects.remove(0) {
        Declaration::Namespace(namespace) => namespace,
        other => panic!("{other:?} is no namespace"),
    }
}

fn document(spec: &str) -> String {
    format!("apiVersion: wharf/v1\nkind: Namespace\nmetadata: {{ name: shop }}\n{spec}")
}

fn declared(read: &NamespaceDeclaration) -> DeclaredNamespace<'_> {
    read.into()
}

#[test]
fn the_rules_of_a_namespace_are_optional_and_can_be_empty() {
    assert_eq!(parse(&document("")).allow_from, None);
    assert_eq!(parse(&document("spec: {}")).allow_from, None);
    assert_eq!(parse(&document("spec: { allowFrom: [] }")).allow_from, Some(Vec::new()));
}

#[test]
fn differences_of_namespaces_name_the_field() {
    let none = parse(&document(""));
    let some =
        parse(&document("spec: { allowFrom: [{ service: web, ports: [80] }, { addresses: 10.0.0.5 }] }"));
    let nobody = parse(&document("spec: { allowFrom: [] }"));
    let diff = |old: Option<&NamespaceDeclaration>, new| {
        manifest::render_diff(&manifest::diff_namespace(old.map(declared), declared(new)), &Style::PLAIN)
    };
    let rules = r#"[{service: web, ports: [80]}, {addresses: "10.0.0.5/32"}]"#;
    assert_eq!(diff(None, &some), format!("+ spec.allowFrom: {rules}\n"));
    assert_eq!(diff(Some(&none), &nobody), "+ spec.allowFrom: []\n");
    assert_eq!(diff(Some(&some), &nobody), format!("~ spec.allowFrom: {rules} -> []\n"));
    assert_eq!(diff(Some(&nobody), &none), "- spec.allowFrom: []\n");
    assert_eq!(diff(Some(&some), &some), "");
    let limited = parse(&document("spec: { domains: [example.com] }"));
    assert_eq!(diff(Some(&none), &limited), "+ spec.domains: [example.com]\n");
}

#[test]
fn commands_for_one_namespace_refuse_the_settings_of_others() {
    let only = |name: &str| {
        let sources = [Source { name: "shop.yaml", text: &document("") }];
        let namespace = &TargetNamespace::Only(Name::new(name).unwrap());
        let inputs = Inputs {
            namespace,
            read_file: &|_, _| unreachable!(),
            read_folder: &|_, _| unreachable!(),
            variable: &|_| None,
        };
        manifest::parse_all_in(&sources, inputs).map(|read| read.objects.len())
    };
    assert_eq!(only("shop"), Ok(1));
    let error = only("other").unwrap_err().to_string();
    assert!(error.contains("this manifest is for namespace `shop`, and the command for `other`"), "{error}");
}

#[test]
fn grants_with_ambiguous_paths_or_useless_ports_are_refused() {
    for (grants, expected) in [
        ("hostPaths: [{path: /srv/../etc}]", "cannot contain `..`"),
        ("hostPaths: [{path: srv}]", "an absolute path"),
        ("nfs: [{path: /export}]", "a server and a path"),
        ("nfs: [{path: 'nas:/a/..'}]", "cannot contain `..`"),
        ("devices: [dri]", "the path of a device"),
        ("ports: [8080]", "1023"),
    ] {
        let refused =
            manifest::parse("shop.yaml", &document(&format!("spec: {{grants: {{{grants}}}}}"))).unwrap_err();
        assert!(refused.to_string().contains(expected), "{refused}");
    }
}

proptest! {
    #[test]
    fn parses_the_grants_that_refusals_suggest(path in "/[^.\\x00]{0,20}", server in "nas\\.test|10\\.0\\.0\\.1|fd00::", read_only: bool) {
        let folder = |path| model::FolderUse { path, read_only, create: false };
        let nfs = model::Grant::Nfs(folder(format!("{server}:{path}")));
        let grants = model::Grants::from_iter([model::Grant::HostPath(folder(path.clone())), nfs, model::Grant::Device(path)]);
        let read = parse(&document(&format!("spec:\n  grants:\n    {}", grants.lines().join("\n    "))));
        prop_assert_eq!(manifest::check_namespace(declared(&read)), Ok(()));
        prop_assert_eq!(read.allowance.grants, Some(grants));
    }

    #[test]
    fn parses_the_namespaces_it_writes(service in declaration(), domains in domains()) {
        // Names of ports are those of a service.
        let by_number = |rule: &model::AllowRule| {
            rule.ports.iter().all(|port| matches!(port, model::probe::ProbePort::Number(_)))
        };
        let rules = service.spec.allow_from.map(|rules| rules.into_iter().filter(by_number).collect::<Vec<_>>());
        let (name, labels, annotations) = (&service.key.namespace, &service.labels, &service.annotations);
        let declared = DeclaredNamespace { name, labels, annotations, allow_from: rules.as_deref(), domains: domains.as_deref(), allowance: &model::Allowance::default() };
        prop_assert_eq!(manifest::check_namespace(declared), Ok(()));
        for form in [manifest::Form::Short, manifest::Form::Full] {
            let yaml = manifest::yaml(&manifest::namespace_to_json(declared, form));
            let read = manifest::parse("round trip", &yaml).map_err(|errors| TestCaseError::fail(format!("{errors}\n{yaml}")))?;
            let Declaration::Namespace(read) = &read.objects[0] else { panic!("no namespace:\n{yaml}") };
            prop_assert_eq!((&read.name, &read.labels, &read.annotations), (name, labels, annotations));
            prop_assert_eq!(&read.allow_from, &rules, "{}", yaml);
            prop_assert_eq!(&read.domains, &domains, "{}", yaml);
        }
    }
}
