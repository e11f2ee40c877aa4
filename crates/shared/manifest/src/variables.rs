//! Variables: `${TAG}` in a document stands for a value from the command or the environment.
//!
//! Only documents that declare `variables` have them. In all others `${HOME}` is text, for example in a shell command.
//! Values are inserted after the document was parsed, so they cannot change its structure.

use std::collections::BTreeMap;

use crate::document::MAX_BYTES;
use crate::reader::Fault;
use crate::tree::{Node, Scalar, Span, Value};

/// Returns the value that a command has for a variable. `None` if it has none.
pub type ReadVariable<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The field that declares variables, with their default values.
pub(crate) const FIELD: &str = "variables";

/// Replaces the variables in a document. Returns the faults, for example of variables without a value. The faults of a
/// secret do not contain its texts.
pub(crate) fn substitute(document: &mut Node, read: ReadVariable<'_>, is_secret: bool) -> Vec<Fault> {
    let mut faults = Vec::new();
    let Some(declared) = document.get(FIELD) else { return faults };
    let Value::Map(declared) = &declared.value else {
        let help =
            "write `variables: { TAG: latest }`; a variable without a default has nothing after its colon";
        let message = format!("`{FIELD}` must be a map");
        faults.push(Fault { message, at: declared.key_place(), related: None, help: Some(help.to_owned()) });
        return faults;
    };
    let mut variables = BTreeMap::new();
    for (name, default) in declared {
        let fault = |message: String, help: &str| Fault {
            message,
            at: default.key_place(),
            related: None,
            help: Some(help.to_owned()),
        };
        if !is_variable_name(name) {
            let help = "a name has letters, digits and `_`, and does not begin with a digit";
            faults.push(fault(format!("`{name}` is not the name of a variable"), help));
            continue;
        }
        let value = match (read(name), &default.value) {
            (Some(value), _) => Some(value),
            (None, Value::Scalar(scalar)) => (!default.is_null()).then(|| scalar.text.clone()),
            (None, Value::List(_) | Value::Map(_)) => {
                faults
                    .push(fault(format!("the default of `{name}` must be text"), "write it after the colon"));
                continue;
            }
        };
        if value.is_none() {
            let help = format!(
                "pass `--set {name}=VALUE`, set it in the environment, or write a default after the colon"
            );
            faults.push(fault(format!("the variable `{name}` has no value"), &help));
        }
        // CI systems pass a secret that they lack as an empty variable, and no diff would show that.
        if is_secret && default.is_null() && value.as_deref() == Some("") {
            let help = format!("give it a value, or allow an empty one with the default `{name}: \"\"`");
            faults.push(fault(format!("the variable `{name}` of a secret is empty"), &help));
        }
        // An empty value avoids further errors about the same variable.
        variables.insert(name.clone(), value.unwrap_or_default());
    }
    let mut substitution = Substitution { variables, budget: MAX_BYTES, is_secret, faults };
    if let Value::Map(entries) = &mut document.value {
        for (key, node) in entries.iter_mut().filter(|(key, _)| key != FIELD) {
            substitution.visit(node, Position::Other.of_child(Some(key)));
        }
    }
    substitution.faults
}

pub(crate) fn is_variable_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(allowed)
}

/// The position of a text, which decides how dollar signs are escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Other,
    /// The map of variables or the list of mounts of a container.
    Uses,
    /// One entry of them.
    Use,
    /// A text with values of configs and secrets. It is parsed again later, so its escapes remain.
    Template,
}

impl Position {
    fn of_child(self, key: Option<&str>) -> Position {
        match (self, key) {
            (Position::Other, Some("env" | "mounts")) => Position::Uses,
            (Position::Uses, _) => Position::Use,
            (Position::Use, Some("template")) => Position::Template,
            (Position::Other | Position::Use | Position::Template, _) => Position::Other,
        }
    }
}

struct Substitution {
    variables: BTreeMap<String, String>,
    /// The remaining size of inserted values.
    budget: usize,
    /// Whether messages must not contain parts of the document.
    is_secret: bool,
    faults: Vec<Fault>,
}

impl Substitution {
    fn visit(&mut self, node: &mut Node, position: Position) {
        let at = node.place();
        match &mut node.value {
            Value::List(items) => items.iter_mut().for_each(|item| self.visit(item, position.of_child(None))),
            Value::Map(entries) => {
                entries.iter_mut().for_each(|(key, node)| self.visit(node, position.of_child(Some(key))));
            }
            Value::Scalar(scalar) if scalar.text.contains("${") => {
                match self.replace(&scalar.text, position) {
                    Ok(text) => *scalar = Scalar::substituted(text),
                    Err((message, help)) => {
                        self.faults.push(Fault { message, at, related: None, help: Some(help) });
                    }
                }
            }
            Value::Scalar(_) => {}
        }
    }

    /// Returns the text with the values of its variables. An error has a message and a fix.
    ///
    /// In the dollar signs before a `{`, two stand for one. An odd number therefore begins a variable.
    fn replace(&mut self, text: &str, position: Position) -> Result<String, (String, String)> {
        let (mut replaced, mut rest, mut undeclared) = (String::new(), text, Vec::new());
        while let Some(dollar) = rest.find("${") {
            let (before, inside) = (&rest[..=dollar], &rest[dollar + 2..]);
            let literal = before.trim_end_matches('$');
            let dollars = before.len() - literal.len();
            let kept = if position == Position::Template { dollars - dollars % 2 } else { dollars / 2 };
            replaced.push_str(literal);
            replaced.push_str(&"$".repeat(kept));
            if dollars.is_multiple_of(2) {
                replaced.push('{');
                rest = inside;
                continue;
            }
            let Some((name, behind)) = inside.split_once('}') else {
                let help = "end it with `}`, or write `$${` for the text itself";
                return Err(("there is `${` without `}`".to_owned(), help.to_owned()));
            };
            rest = behind;
            match self.variables.get(name) {
                // The value of a config or secret, which the fields for them read.
                None if name.contains('.') => replaced.push_str(&format!("${{{name}}}")),
                None => undeclared.push(name),
                Some(value) => {
                    self.budget = self.budget.checked_sub(value.len()).ok_or_else(|| {
                        let message = format!("the values of variables have more than {MAX_BYTES} bytes");
                        (message, "use shorter values, or a config".to_owned())
                    })?;
                    match position {
                        Position::Template => replaced.push_str(&value.replace('$', "$$")),
                        Position::Other | Position::Uses | Position::Use => replaced.push_str(value),
                    }
                }
            }
        }
        replaced.push_str(rest);
        if undeclared.is_empty() { Ok(replaced) } else { Err(self.undeclared(&undeclared)) }
    }

    fn undeclared(&self, names: &[&str]) -> (String, String) {
        let shown =
            |name: &&str| if self.is_secret { "`${…}`".to_owned() } else { format!("`${{{name}}}`") };
        let (names, list) = (names.iter().map(shown).collect::<Vec<_>>(), names);
        let verb = if names.len() == 1 { "is" } else { "are" };
        let help = match list.iter().find_map(|name| name.split_once(":-")) {
            Some((name, default)) if is_variable_name(name) && !self.is_secret => {
                format!("write `${{{name}}}`, and declare the default: `{FIELD}: {{ {name}: {default:?} }}`")
            }
            Some(_) | None => format!("declare it in `{FIELD}`, or write `$${{` for the text `${{`"),
        };
        (format!("{} {verb} not in `{FIELD}`", names.join(", ")), help)
    }
}

/// Adds a fix to the errors of texts with `${NAME}` in documents that declare no variables.
pub(crate) fn suggest(document: &Node, faults: &mut [Fault]) {
    if document.get(FIELD).is_some() {
        return;
    }
    for fault in faults {
        if let Some(name) = variable_at(document, fault.at) {
            let help = format!("to use a variable, declare it in this document: `{FIELD}: {{ {name}: }}`");
            fault.help = Some(help);
        }
    }
}

/// Returns the first name of a variable in the scalar at a position.
fn variable_at(node: &Node, at: Span) -> Option<&str> {
    match &node.value {
        Value::Scalar(scalar) if node.place() == at => {
            let (name, _) = scalar.text.split_once("${")?.1.split_once('}')?;
            Some(name).filter(|name| is_variable_name(name))
        }
        Value::Scalar(_) => None,
        Value::List(items) => items.iter().find_map(|item| variable_at(item, at)),
        Value::Map(entries) => entries.iter().find_map(|(_, node)| variable_at(node, at)),
    }
}
