//! Any project either translates to valid manifests, or has errors that point into its files.

use compose::{Node, Value};
use proptest::{prelude::*, sample::Index};

use crate::translations::{check_result, examples, project_files};

/// Values at the limits of the keys, and values that belong to other keys.
const TEXTS: [&str; 30] = [
    "",
    "0",
    "-1",
    "1",
    "65535",
    "9223372036854775807",
    "99999999999999999999h",
    "1-65535",
    "true",
    "host",
    "none",
    "global",
    "replicated-job",
    "start-first",
    "service:vpn",
    "service:app",
    "bind",
    "/",
    "..",
    "/project",
    "/project/init",
    "::1",
    "a\nb\"\\",
    "\u{202e}é",
    "$(A) ${B} $$",
    "_",
    "ALL",
    "Host(`a`) && (",
    "CMD-SHELL",
    "\0",
];

fn count(node: &Node) -> usize {
    1 + node.items().iter().chain(node.entries().map(|(_, child)| child)).map(count).sum::<usize>()
}

/// Returns a node by its position in the order of the text.
fn nth(node: &mut Node, mut position: usize) -> &mut Node {
    if position == 0 {
        return node;
    }
    position -= 1;
    let children: Vec<&mut Node> = match &mut node.value {
        Value::List(items) => items.iter_mut().collect(),
        Value::Map(entries) => entries.iter_mut().map(|(_, child)| child).collect(),
        Value::Null | Value::Scalar(_) => Vec::new(),
    };
    for child in children {
        match position.checked_sub(count(child)) {
            Some(rest) => position = rest,
            None => return nth(child, position),
        }
    }
    unreachable!("the position is below the count")
}

/// Replaces a value with a text, with nothing, or with another value of the project.
fn mutate(root: &mut Node, (at, kind, other): (Index, u8, Index)) {
    let nodes = count(root);
    let value = match kind {
        0 => Value::Null,
        1 => nth(root, other.index(nodes)).value.clone(),
        _ => Value::Scalar(compose::Scalar { text: (*other.get(&TEXTS)).to_owned(), variables: Vec::new() }),
    };
    nth(root, at.index(nodes)).value = value;
}

#[test]
fn damaged_projects_give_valid_manifests_or_located_errors() {
    let files = project_files();
    let load = |text: String| {
        compose::load(&files.clone().with("compose.yaml", text.as_bytes(), 0o644).request()).unwrap()
    };
    let projects: Vec<_> = examples().into_iter().map(|(_, text)| load(text)).collect();
    let mutations = prop::collection::vec((any::<Index>(), 0..6u8, any::<Index>()), 1..4);
    proptest!(|(example in any::<Index>(), mutations in mutations)| {
        let mut project = example.get(&projects).clone();
        mutations.into_iter().for_each(|mutation| mutate(&mut project.root, mutation));
        let problems = match compose::translate(&project, None, &files) {
            Ok(translation) => {
                check_result(&translation);
                translation.warnings
            }
            Err(errors) => errors.problems().to_vec(),
        };
        for problem in problems {
            prop_assert!(problem.at.as_ref().is_some_and(|at| at.source_name == "compose.yaml"), "{problem:?}");
        }
    });
}
