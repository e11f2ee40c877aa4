//! Inserts the `commandValues` of a container for `$(NAME)` in its commands.
//!
//! The values are usually secrets. They only reach the arguments of a process: templates, probes and the ledger keep the
//! names, and the only argument that errors name is the program, which [`CommandValues::hide_program`] restores.

use std::collections::BTreeMap;

use runtime::{StartError, Step};

/// Limit of one command line. Linux usually allows a quarter of the stack limit, 2 MiB (execve(2)).
const MAX_BYTES: usize = 2 << 20;

/// The texts by their names.
#[derive(Clone, Default)]
pub(crate) struct CommandValues(pub(crate) BTreeMap<String, String>);

#[derive(Debug, thiserror::Error)]
#[error("with its `commandValues`, the command has more than {MAX_BYTES} bytes; mount long values as files")]
pub(crate) struct TooLong;

impl CommandValues {
    /// Returns the arguments with the values. Other names, and names inside values, remain as they are.
    pub(crate) fn insert(&self, arguments: &[String]) -> Result<Vec<String>, TooLong> {
        let mut room = MAX_BYTES;
        let mut with_values = |argument: &String| {
            let mut parts = argument.split("$(");
            let mut text = parts.next().unwrap_or_default().to_owned();
            for part in parts {
                match part.split_once(')').and_then(|(name, rest)| Some((self.0.get(name)?, rest))) {
                    Some((value, rest)) => {
                        room = room.checked_sub(value.len()).ok_or(TooLong)?;
                        text.extend([value, rest]);
                    }
                    None => text.extend(["$(", part]),
                }
            }
            Ok(text)
        };
        arguments.iter().map(&mut with_values).collect()
    }

    /// Names the program of a failed start as it is `written` in the command line, if values were inserted into it.
    pub(crate) fn hide_program(&self, error: &mut StartError, written: &[String]) {
        let (StartError::Failed(failure), Some(program)) = (error, written.first()) else { return };
        let has_value = self.0.keys().any(|name| program.contains(&format!("$({name})")));
        if has_value && failure.step == Step::Exec {
            failure.subject.clone_from(program);
        }
    }
}

#[cfg(test)]
mod tests {
    use runtime::Failure;

    use super::*;

    fn values() -> CommandValues {
        let values = [("A", "a b".to_owned()), ("B", "$(A)".to_owned()), ("LONG", "x".repeat(MAX_BYTES / 2))];
        CommandValues(values.map(|(name, value)| (name.to_owned(), value)).into())
    }

    #[test]
    fn inserts_only_declared_names_and_only_once() {
        for (written, expected) in [
            ("$(A)", "a b"),
            ("-p=$(A)$(A)!", "-p=a ba b!"),
            ("$(B)", "$(A)"),
            ("$(date) $A ${A} $(A", "$(date) $A ${A} $(A"),
            ("$(echo $(A)) $(($(A)))", "$(echo a b) $((a b))"),
            ("$$(A)", "$a b"),
        ] {
            assert_eq!(values().insert(&[written.to_owned()]).unwrap(), [expected]);
        }
        assert!(values().insert(&vec!["$(LONG)".to_owned(); 2]).is_ok());
        assert!(values().insert(&vec!["$(LONG)".to_owned(); 3]).is_err());
    }

    #[test]
    fn errors_name_a_program_without_its_values() {
        for (written, expected) in [("/bin/$(A)", "exec /bin/$(A): no"), ("tool", "exec /bin/a b: no")] {
            let failure =
                Failure { step: Step::Exec, subject: "/bin/a b".into(), reason: "no".into(), errno: None };
            let mut error = StartError::Failed(failure);
            values().hide_program(&mut error, &[written.to_owned(), "$(A)".to_owned()]);
            assert!(error_chain::chain(&error).ends_with(expected), "{error:?}");
        }
    }
}
