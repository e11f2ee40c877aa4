//! Runs `scripts/*.txt`: each script contains commands, and the output that is expected from the servers.
//!
//! A script consists of blocks: commands, a line `----`, and their output up to the next empty line.
//! `UPDATE_EXPECT=1` writes the current output into the scripts; review the difference before committing it. The
//! commands are described in `script.rs`.

use std::{fs, path::Path};

use crate::script::Script;

#[test]
fn scripts_produce_the_expected_output() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 30, "the scripts are in {}", folder.display());
    for path in paths {
        let text = fs::read_to_string(&path).unwrap();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let answered = run(&name, &text);
        expect_test::expect_file![path].assert_eq(&answered);
    }
}

/// Returns the script with its current output.
fn run(name: &str, text: &str) -> String {
    let mut script = Script::new();
    let mut answered = String::new();
    let mut is_answer = false;
    for (number, line) in text.lines().enumerate() {
        match line.trim_end() {
            "----" => {
                answered.push_str("----\n");
                answered.push_str(&script.cluster.printer.take());
                is_answer = true;
            }
            "" => {
                is_answer = false;
                answered.push('\n');
            }
            _ if is_answer => {}
            line => {
                answered.push_str(line);
                answered.push('\n');
                if !line.starts_with('#') {
                    script.line(line, &format!("{name}:{}", number + 1));
                }
            }
        }
    }
    assert_eq!(script.cluster.printer.take(), "", "{name}: the last block has no answer; end it with ----");
    answered
}
