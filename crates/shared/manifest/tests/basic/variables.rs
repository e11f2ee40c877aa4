//! Variables in documents that declare them.

use manifest::{Inputs, Source, TargetNamespace};
use model::{Name, ServiceDeclaration};

/// Parses a service. `TAG` and `COUNT` have values.
fn parse(variables: &str, spec: &str) -> Result<ServiceDeclaration, String> {
    let text = format!(
        "apiVersion: wharf/v1\nkind: Service\n{variables}metadata: {{ name: web }}\nspec:\n  image: web:1\n{spec}"
    );
    let variable = |name: &str| match name {
        "TAG" => Some("1.10".to_owned()),
        "COUNT" => Some("3".to_owned()),
        "EVIL" => Some("a\nreplicas: 9".to_owned()),
        _ => None,
    };
    let namespace = &TargetNamespace::Default(Name::new("default").unwrap());
    let inputs = Inputs {
        namespace,
        read_file: &|_, _| Err(String::new()),
        read_folder: &|_, _| unreachable!(),
        variable: &variable,
    };
    let parsed = manifest::parse_all_in(&[Source { name: "web.yaml", text: &text }], inputs);
    parsed.map(|parsed| parsed.into_services().remove(0)).map_err(|errors| errors.to_string())
}

fn env(manifest: &ServiceDeclaration) -> Vec<String> {
    let shown = |value: &model::EnvValue| match value {
        model::EnvValue::Text(text) => text.clone(),
        model::EnvValue::Template(template) => format!("{:?}", template.0),
    };
    manifest.spec.template.main.env.values().map(shown).collect()
}

#[test]
fn declared_variables_are_replaced_everywhere() {
    let variables = "variables: { TAG: , COUNT: 1, HOST: example.com }\n";
    let spec = "  replicas: ${COUNT}\n  env:\n    A: '${TAG}'\n    B: $${TAG} $$x\n    C: ${TAG}\n    D: www.${HOST}\n";
    let manifest = parse(variables, spec).unwrap();
    assert_eq!(manifest.spec.replicas, 3);
    assert_eq!(env(&manifest), ["1.10", "${TAG} $$x", "1.10", "www.example.com"]);
}

#[test]
fn documents_without_declarations_keep_their_text() {
    let manifest = parse("", "  env: { A: '${TAG}', B: 'echo $${HOME}' }\n").unwrap();
    assert_eq!(env(&manifest), ["${TAG}", "echo $${HOME}"]);
}

#[test]
fn two_dollar_signs_before_a_brace_stand_for_one() {
    let check = |text: &str, expected: &str| {
        let manifest = parse("variables: { TAG: }\n", &format!("  env: {{ A: '{text}' }}\n")).unwrap();
        assert_eq!(env(&manifest), [expected], "{text}");
    };
    for (text, expected) in [
        ("${TAG}", "1.10"),
        ("$${TAG}", "${TAG}"),
        ("$$${TAG}", "$1.10"),
        ("$$$${TAG}", "$${TAG}"),
        ("5$ $$ ${TAG}$", "5$ $$ 1.10$"),
        ("${secret.db}", "${secret.db}"),
    ] {
        check(text, expected);
    }
}

#[test]
fn inserted_dollar_signs_are_text_in_templates() {
    let check = |template: &str, expected: &str| {
        let spec = format!("  env: {{ A: {{ template: '{template}' }} }}\n");
        let manifest = parse("variables: { PRICE: '${secret.db}$$' }\n", &spec).unwrap();
        assert_eq!(env(&manifest), [expected], "{template}");
    };
    check("${PRICE}", "[Text(\"${secret.db}$$\")]");
    check("$${PRICE}", "[Text(\"${PRICE}\")]");
}

#[test]
fn numbers_in_quotes_and_empty_values_have_the_expected_kind() {
    let variables = "variables: { COUNT: , EMPTY: '' }\n";
    let manifest = parse(variables, "  replicas: \"${COUNT}\"\n  env: { A: '${EMPTY}' }\n").unwrap();
    assert_eq!((manifest.spec.replicas, env(&manifest)), (3, vec![String::new()]));
}

#[test]
fn values_cannot_change_the_structure_of_the_document() {
    let manifest = parse("variables: { EVIL: }\n", "  env: { A: '${EVIL}' }\n").unwrap();
    assert_eq!((manifest.spec.replicas, env(&manifest)), (1, vec!["a\nreplicas: 9".to_owned()]));
}

#[test]
fn values_of_secrets_are_no_variables() {
    let spec = "  env: { A: { template: '${TAG}:${secret.db}' } }\n";
    let manifest = parse("variables: { TAG: }\n", spec).unwrap();
    let text = &env(&manifest)[0];
    assert!(text.contains("Text(\"1.10:\")") && text.contains("name: db"), "{text}");
}

#[test]
fn reports_undefined_and_undeclared_variables_by_name() {
    for (variables, spec, expected) in [
        ("variables: { NONE: }\n", "", "error: the variable `NONE` has no value\n --> web.yaml:3:14"),
        ("variables: { TAG: }\n", "  env: { A: '${TAGG}' }\n", "error: `${TAGG}` is not in `variables`"),
        (
            "variables: { TAG: }\n",
            "  env: { A: '${B}${TAG}${C:-1}' }\n",
            "error: `${B}`, `${C:-1}` are not in `variables`",
        ),
        ("variables: { TAG: }\n", "  env: { A: 'x${TAG' }\n", "error: there is `${` without `}`"),
        ("variables: { A-B: x }\n", "", "error: `A-B` is not the name of a variable"),
        ("variables: [TAG]\n", "", "error: `variables` must be a map"),
        ("variables: { TAG: }\n", "  replicas: ${TAG}\n", "error: `spec.replicas` must be a whole number"),
    ] {
        let error = parse(variables, spec).unwrap_err();
        assert!(error.starts_with(expected), "{variables}{spec}: {error}");
    }
}

#[test]
fn errors_explain_how_to_declare_and_use_variables() {
    for (variables, spec, expected) in [
        (
            "variables: { TAG: }\n",
            "  env: { A: '${C:-1}' }\n",
            "declare the default: `variables: { C: \"1\" }`",
        ),
        ("", "  replicas: ${COUNT}\n", "declare it in this document: `variables: { COUNT: }`"),
        ("variables: { EVIL: }\n", "  replicas: ${EVIL}\n", "with the values of its variables it is"),
    ] {
        let error = parse(variables, spec).unwrap_err();
        assert!(error.contains(expected), "{variables}{spec}: {error}");
    }
}
