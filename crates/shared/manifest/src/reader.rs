//! The state while reading a document: the current path and the errors found so far.

use crate::path::{Path, Step};
use crate::tree::Span;

/// An error without the text of its line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) message: String,
    pub(crate) at: Span,
    pub(crate) related: Option<(Span, String)>,
    pub(crate) help: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Reader {
    path: Path,
    /// The last field that was entered, if its record needs it.
    required: Option<Path>,
    pub(crate) faults: Vec<Fault>,
    /// The paths of all faults. Rules that depend on these values are skipped.
    pub(crate) failed: Vec<Path>,
}

impl Reader {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Calls `read` with the current path extended by one step.
    pub(crate) fn inside<R>(&mut self, step: impl Into<Step>, read: impl FnOnce(&mut Reader) -> R) -> R {
        self.path.push(step);
        let result = read(self);
        self.path.pop();
        result
    }

    /// Notes whether the field at the current path is required.
    pub(crate) fn enter_field(&mut self, is_required: bool) {
        self.required = is_required.then(|| self.path.clone());
    }

    /// Whether the current path is that of a required field.
    pub(crate) fn is_required(&self) -> bool {
        self.required.as_ref() == Some(&self.path)
    }

    /// Records a fault at the current path.
    pub(crate) fn fault(&mut self, at: Span, message: String, help: Option<String>) {
        self.fault_at(self.path.clone(), at, message, help);
    }

    /// Records a fault at another path.
    pub(crate) fn fault_at(&mut self, path: Path, at: Span, message: String, help: Option<String>) {
        self.failed.push(path);
        self.faults.push(Fault { message, at, related: None, help });
    }

    /// Returns whether there is a fault at the path, inside it, or in one of its parents.
    pub(crate) fn has_failed(&self, path: &Path) -> bool {
        self.failed.iter().any(|failed| failed.touches(path))
    }
}
