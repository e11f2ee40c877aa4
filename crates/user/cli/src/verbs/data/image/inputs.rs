//! Hashes the inputs of a build: the files of its context as Git stores them, its Dockerfile, and its options.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use compose::{Build, Dockerfile};
use deploy_planner::{
    builds,
    dockerfile::{self, Sources},
    dockerignore::{Rules, Unusable},
};
use image_archive::digest::Hashing;
use model::Digest;

/// A builder reads only the files that it needs, so a context can be huge. Each file counts with 4 KiB more.
const MAX_BYTES: u64 = 4 << 30;
/// The limit where the hash only serves for warnings.
const MAX_BYTES_WITHOUT_REUSE: u64 = 256 << 20;

/// The text of an error continues "because".
pub(super) fn hash(build: &Build) -> io::Result<(Digest, Sources)> {
    let context = Path::new(&build.context);
    if !context.is_absolute() {
        return Err(io::Error::other("its context is remote"));
    }
    let (files, mut recipe) = match &build.dockerfile {
        Dockerfile::Default => {
            (vec![context.join("Dockerfile"), context.join("Containerfile")], String::new())
        }
        Dockerfile::File(path) => (vec![PathBuf::from(path)], String::new()),
        Dockerfile::Inline(text) => (Vec::new(), text.clone()),
    };
    recipe.extend(files.iter().filter_map(|path| Some(text_of(path)? + "\n")));
    let options = Vec::from_iter(build.options.iter().filter(|option| builds::is_input(option)));
    let mut all = Hashing::new(io::sink());
    write!(all, "{}", serde_json::json!([recipe, build.args, options]))?;
    let limit = if build.is_reused { MAX_BYTES } else { MAX_BYTES_WITHOUT_REUSE };
    write_files(&mut all, context, &rules(context, &files)?, limit)?;
    for further in build.options.iter().filter_map(|option| option.strip_prefix("--build-context=")) {
        let local = further.split_once('=').filter(|(_, path)| Path::new(path).is_absolute());
        let (name, path) =
            local.ok_or_else(|| io::Error::other("it has a remote entry in `additional_contexts`"))?;
        writeln!(all, "\0{name}")?;
        // Builders differ in the rules that they apply to it.
        write_files(&mut all, Path::new(path), &[], limit)?;
    }
    Ok((all.finish().0, dockerfile::sources(&recipe, &build.args)))
}

/// Writes a line for each file of a context: its name, its mode and its hash.
fn write_files(all: &mut impl io::Write, context: &Path, rules: &[Rules], limit: u64) -> io::Result<()> {
    for (name, found) in list(context, rules, limit)? {
        let (path, mut content) = (context.join(&name), Hashing::new(io::sink()));
        let kind = if found.is_symlink() {
            content.write_all(path.read_link()?.as_os_str().as_encoded_bytes())?;
            "link".to_owned()
        } else {
            File::open(&path)
                .and_then(|mut file| io::copy(&mut file, &mut content))
                .map_err(unreadable(&path))?;
            format!("{:o}", found.mode() & u32::from(deploy_planner::owners::INPUT_BITS))
        };
        all.write_all(name.as_os_str().as_encoded_bytes())?;
        writeln!(all, "\0{kind} {}", content.finish().0)?;
    }
    Ok(())
}

fn text_of(path: &Path) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{} cannot be read: {error}", path.display()))
}

/// Returns the rules of all files that some builder would choose, or none if one is invalid.
fn rules(context: &Path, dockerfiles: &[PathBuf]) -> io::Result<Vec<Rules>> {
    let own = dockerfiles.iter().map(|path| PathBuf::from(format!("{}.dockerignore", path.display())));
    let all = own.chain([".dockerignore", ".containerignore"].map(|name| context.join(name)));
    match all.filter_map(|path| text_of(&path)).map(|text| Rules::parse(&text)).collect() {
        Ok(rules) => Ok(rules),
        Err(Unusable::Invalid) => Ok(Vec::new()),
        Err(Unusable::TooMany) => {
            Err(io::Error::other(format!("its .dockerignore has more than {} rules", Rules::MAX)))
        }
    }
}

/// Lists the files and links that any of the rules keep, by their relative paths.
fn list(context: &Path, rules: &[Rules], mut room: u64) -> io::Result<Vec<(PathBuf, fs::Metadata)>> {
    let (mut folders, mut all) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = folders.pop() {
        let path = context.join(&folder);
        for entry in path.read_dir().map_err(unreadable(&path))? {
            let (name, found) =
                entry.and_then(|entry| Ok((folder.join(entry.file_name()), entry.metadata()?)))?;
            let ignores = if found.is_dir() { Rules::ignores_all_in } else { Rules::ignores };
            let is_ignored =
                !rules.is_empty() && rules.iter().all(|one| ignores(one, &name.to_string_lossy()));
            if is_ignored || compose::LocalFiles::is_of_checkout(&name) {
                continue;
            }
            let too_large =
                || io::Error::other("its context has more than 4 GiB; list data in .dockerignore");
            room = room.checked_sub(found.len().saturating_add(4 << 10)).ok_or_else(too_large)?;
            if found.is_dir() {
                folders.push(name);
            } else if found.is_file() || found.is_symlink() {
                all.push((name, found));
            }
        }
    }
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(all)
}
