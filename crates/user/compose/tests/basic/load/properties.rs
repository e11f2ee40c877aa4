//! Properties of all inputs, and a short fuzz run.

use proptest::{prelude::*, sample::select};
use serde_json::json;

use super::{check, loaded, web};
use crate::memory::Memory;

const FILES: [(&str, &str); 5] = [
    ("compose.yaml", include_str!("../../../../../../tests/fixtures/compose/layers/compose.yaml")),
    (
        "compose.override.yaml",
        include_str!("../../../../../../tests/fixtures/compose/layers/compose.override.yaml"),
    ),
    (
        "common/services.yaml",
        include_str!("../../../../../../tests/fixtures/compose/layers/common/services.yaml"),
    ),
    (
        "database/compose.yaml",
        include_str!("../../../../../../tests/fixtures/compose/layers/database/compose.yaml"),
    ),
    (".env", include_str!("../../../../../../tests/fixtures/compose/layers/.env")),
];

const FORMS: &str = include_str!("../../../../../../tests/fixtures/compose/forms/compose.yaml");

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

/// A text with variables, and its result if `SET` is `value`, `EMPTY` is empty, and `UNSET` is not set.
fn template() -> impl Strategy<Value = (String, String)> {
    let pieces = [("a ", "a "), ("$$", "$"), ("$SET.", "value."), ("${UNSET}", ""), ("ü:-?", "ü:-?")];
    let leaf = select(pieces.to_vec()).prop_map(|(text, result)| (text.to_owned(), result.to_owned()));
    leaf.prop_recursive(4, 16, 2, |inner| {
        let joined = (inner.clone(), inner.clone()).prop_map(|(a, b)| (a.0 + &b.0, a.1 + &b.1));
        let variables = select(vec![("SET", Some("value")), ("EMPTY", Some("")), ("UNSET", None)]);
        let nested = (variables, select(vec!["-", ":-", "+", ":+"]), inner).prop_map(
            |((name, value), operator, inner)| {
                let value = value.filter(|value| !(operator.starts_with(':') && value.is_empty()));
                let result = if operator.ends_with('-') {
                    value.unwrap_or(&inner.1)
                } else {
                    value.map_or("", |_| &inner.1)
                };
                (format!("${{{name}{operator}{}}}", inner.0), result.to_owned())
            },
        );
        prop_oneof![joined, nested]
    })
}

#[test]
fn files_mean_the_same_however_editors_save_them() {
    let saved: [fn(&str) -> Vec<u8>; 5] = [
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("\u{feff}{}", text.trim_end()).into(),
        |text| text.replace('\n', "  \n").into(),
        |text| text.lines().flat_map(|line| ["  ", line, "\n"]).collect::<String>().into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    let expected = loaded(&Memory::of(&FILES).request()).root.to_json();
    for (index, save) in saved.iter().enumerate() {
        let memory = FILES
            .iter()
            .fold(Memory::default(), |memory, (path, text)| memory.with(path, &save(text), 0o644));
        assert_eq!(loaded(&memory.request()).root.to_json(), expected, "variant {index}");
    }
}

proptest! {
    #![proptest_config(config(200))]

    #[test]
    fn nested_variables_mean_the_same_in_compose_files_and_env_files((text, result) in template()) {
        let memory = web(&format!("environment: {{ A: \"{text}\" }}, env_file: web.env"))
            .with(".env", b"SET=value\nEMPTY=", 0o644)
            .with("web.env", format!("B=\"{text}\"").as_bytes(), 0o644);
        check(&memory.request(), json!({ "services/web/environment": { "A": result, "B": result } }));
    }

    #[test]
    fn values_of_the_shell_and_of_raw_files_stay_unchanged(value in "([$#'\"\\\\{}:=, -]|\\PC){0,12}") {
        let memory = web("environment: ['A=${V}', V], env_file: [{ path: raw, format: raw }]")
            .with("raw", format!("B={value}\r\n").as_bytes(), 0o644);
        let mut request = memory.request();
        request.variables.insert("V".into(), value.clone());
        check(&request, json!({ "services/web/environment": { "A": value, "B": value, "V": value } }));
    }

    #[test]
    fn quoted_words_are_split_into_themselves(words in prop::collection::vec("[a'\"\\\\;()` \n]{0,5}", 0..4)) {
        let quoted: Vec<String> = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
        check(&web(&format!("command: {}", json!(quoted.join(" ")))).request(), json!({ "services/web/command": words }));
    }
}

proptest! {
    #![proptest_config(config(800))]

    #[test]
    fn damaged_projects_are_translated_or_refused_without_a_panic(
        (path, text) in select([&FILES[..], &[("compose.yaml", FORMS); 3]].concat()),
        changes in prop::collection::vec(
            (any::<usize>(), 0..12_usize, "([:$'\"\\\\,{}\\[\\]#*&/=ü\t\n\r -]|!reset |null|<<: |\n---\n|65535|\\PC){0,2}"),
            1..4,
        ),
    ) {
        let mut damaged: Vec<char> = text.chars().collect();
        for (at, removed, inserted) in changes {
            let start = at % damaged.len();
            damaged.splice(start..(start + removed).min(damaged.len()), inserted.chars());
        }
        let memory = Memory::of(&FILES).with(path, String::from_iter(damaged).as_bytes(), 0o644);
        let result = compose::load(&memory.request()).and_then(|project| compose::translate(&project, None, &memory));
        if let Err(errors) = result {
            prop_assert!(errors.to_string().contains("-->"));
        }
    }
}
