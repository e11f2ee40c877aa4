//! `wharf add`: copies a building block into the project. The blocks are ordinary files, from `deploy/blocks`.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use crate::{
    args::Block,
    exit::{Code, Failure, OrFail as _},
    output::{print, say},
};

/// The name and the content of a file.
type File = (&'static str, &'static str);

struct Content {
    folder: &'static str,
    files: &'static [File],
    /// The text that tells how a project uses the block.
    usage: &'static str,
}

macro_rules! content {
    ($block:literal: $($file:literal),+) => {
        Content {
            folder: concat!("blocks/", $block),
            files: &[$(($file, include_str!(concat!("../../../../../../deploy/blocks/", $block, "/", $file)))),+],
            usage: include_str!(concat!("../../../../../../deploy/blocks/", $block, ".txt")),
        }
    };
}

fn content(block: Block) -> Content {
    match block {
        Block::Postgres => content!(
            "postgres": "service.yaml", "Dockerfile", "member.py", "group.py", "database.py", "etcd.py", "failover.py",
            "repairs.py"
        ),
        Block::Garage => content!("garage": "service.yaml", "Dockerfile", "member.sh"),
    }
}

pub fn run(block: Block) -> Result<Code, Failure> {
    let Content { folder, files, usage } = content(block);
    match write_missing(Path::new(folder), files)? {
        0 => say(format_args!("{folder} is up to date.\n")),
        _ => say(format_args!("Wrote {folder}. Commit it with your project.\n")),
    }
    print(usage)?;
    Ok(Code::Done)
}

/// Returns the number of new files. Writes none if an existing one differs, so that a block never mixes two versions.
fn write_missing(folder: &Path, files: &[File]) -> Result<usize, Failure> {
    let mut missing: Vec<(PathBuf, &str)> = Vec::new();
    let mut changed = Vec::new();
    for &(name, text) in files {
        let path = folder.join(name);
        match fs::read(&path) {
            Ok(found) if found == text.as_bytes() => {}
            Ok(_) => changed.push(name),
            Err(error) if error.kind() == ErrorKind::NotFound => missing.push((path, text)),
            Err(error) => return Err(error).or_cannot("read", &path),
        }
    }
    if !changed.is_empty() {
        return Err(Failure::new(format!("cannot write the block to {}", folder.display()))
            .because(format!(
                "these files differ from those of this version of wharf: {}",
                changed.join(", ")
            ))
            .help(
                "to update the block, move that folder away, repeat the command, and carry your changes over",
            ));
    }
    fs::create_dir_all(folder).or_cannot("create", folder)?;
    for (path, text) in &missing {
        fs::write(path, text).or_cannot("write", path)?;
    }
    Ok(missing.len())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn writes_missing_files_unless_another_one_was_changed() {
        let project = tempfile::tempdir().expect("a folder");
        let folder = project.path().join("blocks/example");
        let files = [("a", "1"), ("b", "2")];
        assert_eq!(write_missing(&folder, &files).expect("an empty project"), 2);
        fs::remove_file(folder.join("a")).expect("a file");
        assert_eq!(write_missing(&folder, &files).expect("an unchanged file"), 1);

        fs::remove_file(folder.join("a")).expect("a file");
        fs::write(folder.join("b"), "edited").expect("a file");
        let refusal = write_missing(&folder, &files).expect_err("a changed file").render();
        assert!(refusal.contains("this version of wharf: b\n"), "{refusal}");
        assert_eq!(fs::read_to_string(folder.join("b")).expect("a file"), "edited");
        assert!(!folder.join("a").exists());
    }

    #[test]
    fn each_block_has_all_files_of_its_folder() {
        for &block in Block::value_variants() {
            let Content { folder, files, .. } = content(block);
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../deploy").join(folder);
            for entry in fs::read_dir(source).expect("the block").flatten().filter(|it| it.path().is_file()) {
                assert!(files.iter().any(|(name, _)| entry.file_name() == *name), "{entry:?}");
            }
        }
    }
}
