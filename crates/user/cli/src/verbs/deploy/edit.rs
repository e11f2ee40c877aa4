//! `wharf edit`: opens the manifest of a service, job, config or namespace in an editor, and applies the result.

use std::{collections::BTreeSet, io::Write as _, path::Path, process::Command};

use client::{Client, namespaces, query, value_sets, views};
use manifest::{DeclaredValues, Form, Manifests, Style};
use model::{Declaration, ObjectKey, ValueSetKind};
use proto::values_from_wire;
use tempfile::NamedTempFile;

use super::{
    apply::{self, Expected},
    modify,
};
use crate::{
    args::{self, Global, target::ObjectTarget},
    exit::{Code, Failure},
    lookup::{self, Named},
    output::{eprint, say},
    verbs::confirm::allow_downgrades,
    wait,
};

pub async fn run(client: &mut Client, global: &Global, args: args::Edit) -> Result<Code, Failure> {
    let target = args.object()?.parse().map_err(Failure::new)?;
    let (before, expected) = read(client, global, target).await?;
    let Some(manifests) = edited(&before)? else {
        say("nothing was changed");
        return Ok(Code::Done);
    };
    if manifest::parse("manifest", &before).is_ok_and(|before| names(&before) != names(&manifests)) {
        let failure = Failure::new("the name of an object cannot be edited; nothing was changed");
        return Err(failure.help("create another object with `wharf apply -f FILE`"));
    }
    allow_downgrades(client, &args.downgrade, manifests.services().map(|service| &service.key), true);
    let targets = apply::apply(client, manifests, expected).await?;
    wait::unless_declined(client, targets, &args.waiting).await
}

fn names(manifests: &Manifests) -> BTreeSet<ObjectKey> {
    manifests.objects.iter().map(Declaration::key).collect()
}

/// Returns the manifest, and what is expected of a service.
async fn read(
    client: &mut Client,
    global: &Global,
    target: ObjectTarget,
) -> Result<(String, Option<Expected>), Failure> {
    let mut target = match target {
        ObjectTarget::Service(target) => target,
        ObjectTarget::Namespace(target) => {
            if !lookup::is_service(client, &global.namespace, &target.service).await? {
                let (found, _) = namespaces::get(client, &target.name).await?;
                return Ok((manifest::yaml(&views::namespace(&found).manifest), None));
            }
            target.service
        }
        ObjectTarget::ValueSet(target) => match lookup::resolve(client, &global.namespace, &target).await? {
            Named::Service(target) => target,
            Named::ValueSet(found) => {
                let set = value_sets::set(&found.status)?;
                if set.key.kind == ValueSetKind::Secret {
                    let failure =
                        Failure::new("secrets cannot be edited, because editors write temporary files");
                    let name = set.key.qualified_name();
                    return Err(failure.help(format!("set a value with `wharf secret set {name}`")));
                }
                let values = values_from_wire(found.status.values.clone());
                let (key, labels, annotations) = (&set.key, &set.labels, &set.annotations);
                let declared = DeclaredValues { key, labels, annotations, values: Some(&values) };
                return Ok((manifest::yaml(&manifest::values_to_json(declared)), None));
            }
        },
    };
    lookup::settle(client, global, [&mut target]).await;
    let found = query::service(client, &target.key(&global.namespace)).await?;
    client::amend::check_changeable(&found.service)?;
    eprint(&modify::starting_point(&found));
    Ok((manifest::to_yaml(&found.service, Form::Short), Some((&found.service).into())))
}

/// Opens the editor until the text is valid. Returns `None` if it is unchanged or empty.
fn edited(before: &str) -> Result<Option<Manifests>, Failure> {
    let failed = |error| Failure::new("the temporary file for the editor cannot be used").caused_by(error);
    let mut file = tempfile::Builder::new().prefix("wharf-").suffix(".yaml").tempfile().map_err(failed)?;
    write(&mut file, before).map_err(failed)?;
    let mut last = None;
    loop {
        run_editor(file.path())?;
        let text = std::fs::read_to_string(file.path()).map_err(failed)?;
        let content = without_errors(&text);
        if content.trim().is_empty() || content == before {
            return Ok(None);
        }
        let errors = match manifest::parse("manifest", &content) {
            Ok(manifests) => return Ok(Some(manifests)),
            Err(errors) => errors.render(&Style::PLAIN),
        };
        if last.as_ref() == Some(&content) {
            // The text was closed with its errors: the user gives up, and may want to keep the work.
            let kept = file.into_temp_path().keep().map_err(|error| failed(error.error))?;
            let failure = Failure::new("the manifest is invalid; nothing was changed").because(errors);
            let help =
                format!("your text is in {0}: correct it, and use `wharf apply -f {0}`", kept.display());
            return Err(failure.help(help).code(Code::InvalidManifest));
        }
        let comment: String = errors.lines().map(|line| format!("{ERROR}{line}\n")).collect();
        write(&mut file, &(comment + &content)).map_err(failed)?;
        last = Some(content);
    }
}

/// The start of the lines with which errors are shown in the editor.
const ERROR: &str = "#! ";

fn without_errors(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.starts_with(ERROR.trim_end())).collect()
}

/// Replaces the content. Editors may have replaced the file itself, so it is written by its path.
fn write(file: &mut NamedTempFile, text: &str) -> std::io::Result<()> {
    file.flush()?;
    std::fs::write(file.path(), text)
}

/// Runs the editor in a shell, because the variables can contain arguments.
fn run_editor(path: &Path) -> Result<(), Failure> {
    let named = |name| std::env::var(name).ok().filter(|editor| !editor.trim().is_empty());
    let editor = named("VISUAL").or_else(|| named("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    let command = format!("{editor} \"$1\"");
    let status = Command::new("sh").args(["-c", &command, "sh"]).arg(path).status();
    let failure = || {
        Failure::new(format!("the editor `{editor}` failed; nothing was changed"))
            .help("choose another one with the variable EDITOR")
    };
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failure().because(status.to_string())),
        Err(error) => Err(failure().caused_by(error)),
    }
}
