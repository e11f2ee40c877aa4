//! Reads manifests: the files of the command line ([`files`]), with the variables and the files that they name.

mod files;
pub mod same_images;
pub mod subfolders;

use std::{
    cell::RefCell,
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use client::text::count;
use manifest::{Inputs, Manifests, ReadFile, Source, Style, TargetNamespace};
use model::{Declaration, value_set::MAX_SET_BYTES};

use crate::{
    args::{Global, Images, ManifestFiles, OptionSource, Variables},
    exit::{Code, Failure},
    output::report,
};
use files::{File, Origin, collect};
pub use files::{has_manifests, read_limited};

/// Reads all manifests with the files that they name. The errors of all files are reported together.
///
/// The namespace of the command is the default for manifests without one. As with kubectl, manifests with a different
/// namespace are refused if it was set with `-n`, but not if it comes from the environment.
pub fn read(global: &Global, paths: &[PathBuf], variables: &Variables) -> Result<Manifests, Failure> {
    read_with(global, paths, variables, &read_value)
}

/// Like [`read`], with the subfolders and the new images that the command line names.
pub fn read_named(global: &Global, args: ManifestFiles) -> Result<Manifests, Failure> {
    if args.prune && !args.subfolders.recursive {
        subfolders::refuse_unread(&args.files)?;
    }
    let mut manifests = read(global, &subfolders::expand(args.files, args.subfolders)?, &args.variables)?;
    replace_images(global, &mut manifests, args.images)?;
    Ok(manifests)
}

/// Reads manifests whose objects are to be deleted. The files with values may be missing, and count as empty then.
pub fn read_for_deletion(
    global: &Global,
    paths: &[PathBuf],
    variables: &Variables,
) -> Result<Manifests, Failure> {
    read_with(global, paths, variables, &|manifest, path| {
        Ok(read_value(manifest, path).ok().filter(|value| value.len() <= MAX_SET_BYTES).unwrap_or_default())
    })
}

fn read_with(
    global: &Global,
    paths: &[PathBuf],
    variables: &Variables,
    read_file: ReadFile<'_>,
) -> Result<Manifests, Failure> {
    let mut files = Vec::new();
    for path in paths {
        collect(path, Origin::Named, &mut files)?;
    }
    let namespace = global.namespace.clone();
    let scope = match global.sources.namespace {
        Some(OptionSource::CommandLine) => TargetNamespace::Only(namespace),
        Some(OptionSource::Environment) | None => TargetNamespace::Default(namespace),
    };
    let (declared, values) = (RefCell::new(BTreeSet::new()), RefCell::new(BTreeSet::new()));
    let variable = |name: &str| {
        declared.borrow_mut().insert(name.to_owned());
        let set = variables.set.iter().rev().find(|(set, _)| set == name);
        set.map(|(_, value)| value.clone()).or_else(|| std::env::var(name).ok())
    };
    let read_file = |manifest: &str, path: &str| {
        values.borrow_mut().extend(value_path(manifest, path).canonicalize());
        read_file(manifest, path)
    };
    let inputs = Inputs { namespace: &scope, read_file: &read_file, variable: &variable };
    let parse = |files: &[File]| {
        let sources: Vec<Source<'_>> =
            files.iter().map(|File { name, text, .. }| Source { name, text }).collect();
        manifest::parse_all_in(&sources, inputs)
    };
    let mut parsed = parse(&files);
    // A folder can also contain YAML files that are values of its configs, and no manifests.
    let is_value = |file: &File| {
        let path =
            (file.origin == Origin::Folder).then(|| Path::new(&file.name).canonicalize().ok()).flatten();
        path.is_some_and(|path| values.borrow().contains(&path))
    };
    if files.iter().any(is_value) {
        let manifests: Vec<File> = files.into_iter().filter(|file| !is_value(file)).collect();
        parsed = parse(&manifests);
    }
    let manifests = parsed.map_err(|errors| {
        report(&format!("{}\n", errors.render(&Style::COLOURS)));
        let problems = count(errors.problems().len() as u64, "problem");
        Failure::new(format!("{problems} in the manifests; nothing was changed")).code(Code::InvalidManifest)
    })?;
    let declared = declared.into_inner();
    if let Some((name, _)) = variables.set.iter().find(|(name, _)| !declared.contains(name)) {
        let failure = Failure::new(format!("no manifest declares the variable {name}"));
        return Err(failure.help(format!("add `variables: {{ {name}: }}` to the document that uses it")));
    }
    report(&manifest::render_warnings(&manifests.warnings, &Style::COLOURS));
    Ok(manifests)
}

/// Sets the images that the command line names, in all containers with the image of the main one.
fn replace_images(global: &Global, manifests: &mut Manifests, images: Images) -> Result<(), Failure> {
    for (service, image) in images.images {
        let key = service.key(&global.namespace);
        let names = manifests.services().map(|manifest| manifest.key.to_string()).collect::<Vec<_>>();
        let mut services = manifests.objects.iter_mut().filter_map(Declaration::as_service_mut);
        let Some(manifest) = services.find(|manifest| manifest.key == key) else {
            let failure = Failure::new(format!("the manifests contain no service {key}"));
            let help = (!names.is_empty()).then(|| format!("they contain: {}", names.join(", ")));
            return Err(help.into_iter().fold(failure, Failure::help));
        };
        let template = &mut manifest.spec.template;
        let followers = same_images::sharing(template, "main");
        same_images::set_main(&key, template, &image, &followers);
    }
    Ok(())
}

/// Returns the path of a file that a manifest names: relative to the manifest, or to the current folder for standard
/// input.
fn value_path(manifest: &str, path: &str) -> PathBuf {
    Path::new(manifest).parent().unwrap_or(Path::new("")).join(path)
}

/// Reads a file with a value of a config or secret.
fn read_value(manifest: &str, path: &str) -> Result<Vec<u8>, String> {
    let path = value_path(manifest, path);
    // A larger file, or an endless one, is refused like one that is a byte too long.
    std::fs::File::open(&path).and_then(|file| read_limited(file, MAX_SET_BYTES)).map_err(|error| match error
        .kind()
    {
        std::io::ErrorKind::NotFound => {
            format!("{} does not exist; the path is relative to the manifest", path.display())
        }
        _ => error.to_string(),
    })
}
