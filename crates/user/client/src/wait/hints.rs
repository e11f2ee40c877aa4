//! Advice for failed deploys whose last log lines show a well-known cause.

use model::{ContainerSpec, Mount, ReplicaTemplate, ValueSetKind};

use crate::text::printable;

/// How programs and languages report EACCES, in lower case.
const DENIALS: [&str; 4] = ["permission denied", "eacces", "accessdenied", "not readable"];
/// How shells and `env` print a word that ends with a carriage return. `·` stands for the character itself.
const CARRIAGE_RETURNS: [&str; 5] = ["\\r': ", "\\r’: ", "^M: ", "·': No such file", "·: not found"];
/// The words with which databases and frameworks report an outdated schema, in lower case.
const SCHEMA_WORDS: [&str; 6] = ["table", "column", "relation", "schema", "migration", "migrations"];

/// Returns advice for a replica that fails its health check with these lines, in a service without `preDeploy`.
pub fn migration(lines: &[String]) -> Option<&'static str> {
    let is_sign = |line: &String| {
        line.to_lowercase().split(|c: char| !c.is_alphabetic()).any(|word| SCHEMA_WORDS.contains(&word))
    };
    lines
        .iter()
        .any(is_sign)
        .then_some("If the check needs a migration, run that before the new replicas start, with `preDeploy`")
}

/// Returns advice for the printable log lines of a replica.
pub fn of(lines: &[String], template: &ReplicaTemplate) -> Option<String> {
    let has_crlf = lines.iter().any(|line| CARRIAGE_RETURNS.iter().any(|sign| line.contains(sign)));
    let crlf = "a script seems to have Windows line ends (CRLF); save it with LF, for example with dos2unix";
    unreadable_secret(lines, template).or_else(|| has_crlf.then(|| crlf.to_owned()))
}

fn unreadable_secret(lines: &[String], template: &ReplicaTemplate) -> Option<String> {
    let is_denial = |line: &&String| DENIALS.iter().any(|denial| line.to_lowercase().contains(denial));
    let denials: Vec<&String> = lines.iter().filter(is_denial).collect();
    // A denial without any path may be about each of the files.
    let is_meant = |target: &&str| denials.iter().any(|line| line.contains(*target) || !line.contains('/'));
    let target = template.containers().flat_map(secrets_of_root).find(is_meant)?;
    Some(format!(
        "only the user that starts the container can read the secret at {}; if the program changes to another user, \
         add `owner: USER` to this mount",
        printable(target)
    ))
}

/// Iterates over the targets of secrets that may be readable for root only.
fn secrets_of_root(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let user = container.user.as_deref().and_then(|user| user.split(':').next());
    let may_be_root = matches!(user, None | Some("0" | "root"));
    container.mounts.iter().filter_map(move |mount| {
        let Mount::Values { target, source, owner: None, mode, .. } = mount else { return None };
        let is_secret = source.value_refs().any(|used| used.kind == ValueSetKind::Secret);
        (may_be_root && is_secret && mode.is_none_or(|mode| mode & 0o004 == 0))
            .then(|| target.trim_end_matches('/'))
    })
}

#[cfg(test)]
mod tests {
    use model::{ImageRef, MountedValues, ValueRef};

    use super::*;

    fn hint(line: &str, user: Option<&str>, owner: Option<&str>) -> String {
        let set =
            ValueRef { kind: ValueSetKind::Secret, name: "db".parse().unwrap(), key: None, content: None };
        let (source, owner) = (MountedValues::Set(set), owner.map(str::to_owned));
        let mut main = ContainerSpec::new("main".parse().unwrap(), ImageRef::named("db:1"));
        main.user = user.map(str::to_owned);
        main.mounts.push(Mount::Values {
            target: "/run/db".into(),
            source,
            owner,
            mode: None,
            executable: [].into(),
            access: Default::default(),
        });
        of(&[printable(line)], &ReplicaTemplate::new(main)).unwrap_or_default()
    }

    #[test]
    fn points_to_owner_only_if_it_can_help() {
        for (line, user, owner, helps) in [
            ("cat: can't open '/run/db': Permission denied", None, None, true),
            ("java.nio.file.AccessDeniedException: /run/db/password", Some("0:0"), None, true),
            ("cannot load the key: permission denied", None, None, true),
            ("mkdir /data: permission denied", None, None, false),
            ("/run/db: no such file", None, None, false),
            ("/run/db: Permission denied", Some("db"), None, false),
            ("/run/db: Permission denied", None, Some("db"), false),
        ] {
            assert_eq!(hint(line, user, owner).contains("`owner: USER`"), helps, "{line}");
        }
    }

    #[test]
    fn advises_a_migration_only_for_errors_of_a_schema() {
        let advises = |line: &str| migration(&[line.to_owned()]).is_some();
        assert!(
            advises("ERROR: relation \"orders\" does not exist")
                && advises("OperationalError: no such column: x")
        );
        assert!(!advises("GET /health 404") && !advises("Killed: not executable"));
    }

    #[test]
    fn recognizes_carriage_returns_in_the_errors_of_shells() {
        for line in [
            "/usr/bin/env: ‘bash\\r’: No such file or directory",
            "env: can't execute 'sh\r': No such file or directory",
            "/run.sh: line 2: $'\\r': command not found",
            "/run.sh: 2: \r: not found",
        ] {
            assert!(hint(line, None, None).contains("CRLF"), "{line}");
        }
        assert_eq!(hint("10 %\r20 %", None, None), "");
    }
}
