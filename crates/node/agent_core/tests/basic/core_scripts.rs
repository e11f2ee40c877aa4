//! Scripted tests of the core: each file in `tests/scripts` has commands and the resulting actions.
//!
//! `UPDATE_EXPECT=1 cargo test -p agent_core` writes the actions again; read the diff before committing.
//! [`crate::dialogue::Dialogue::say`] defines the commands.

use std::{fs, path::Path};

use crate::dialogue::Dialogue;

#[test]
fn actions_match_the_scripts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() > 10, "the scripts are missing");
    for path in paths {
        let written = fs::read_to_string(&path).unwrap();
        let answered = play(&written);
        expect_test::expect_file![path].assert_eq(&answered);
    }
}

/// Runs a script. It has blocks of commands, each followed by a line of dashes and the resulting actions. Blocks are
/// separated by a blank line.
fn play(script: &str) -> String {
    let mut dialogue = Dialogue::new();
    let mut text = String::new();
    for block in script.split("\n\n") {
        let (commands, _) = block.split_once("\n----").unwrap_or((block.trim_end(), ""));
        text.push_str(commands);
        let answers: Vec<String> = commands
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .flat_map(|line| dialogue.say(line))
            .collect();
        if !answers.is_empty() {
            text.push_str("\n----\n");
            text.push_str(&answers.join("\n"));
        }
        text.push_str("\n\n");
    }
    text.trim_end().to_owned() + "\n"
}
