//! The path of a value in a document, such as `spec.ports[0].name`.

use std::{borrow::Cow, fmt};

/// The keys and indexes that lead from the document to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Path(Vec<Step>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Key(String),
    Index(usize),
}

impl Path {
    /// Parses a path such as `a.b`. Keys with dots and indexes are not supported.
    pub(crate) fn of(dotted: &str) -> Path {
        Path(dotted.split('.').map(Step::from).collect())
    }

    pub(crate) fn push(&mut self, step: impl Into<Step>) {
        self.0.push(step.into());
    }

    pub(crate) fn pop(&mut self) {
        self.0.pop();
    }

    /// Returns this path extended by one step.
    pub(crate) fn at(&self, step: impl Into<Step>) -> Path {
        let mut longer = self.clone();
        longer.push(step);
        longer
    }

    pub(crate) fn steps(&self) -> &[Step] {
        &self.0
    }

    /// Returns whether the paths are equal or one contains the other.
    pub(crate) fn touches(&self, other: &Path) -> bool {
        self.0.iter().zip(&other.0).all(|(a, b)| a == b)
    }
}

impl From<&str> for Step {
    fn from(key: &str) -> Step {
        Step::Key(key.to_owned())
    }
}

impl From<usize> for Step {
    fn from(index: usize) -> Step {
        Step::Index(index)
    }
}

/// Limit of the characters of a name in messages.
const SHOWN: usize = 60;

/// Truncates a long name for messages, of which there may be thousands.
pub(crate) fn short(name: &str) -> Cow<'_, str> {
    match name.char_indices().nth(SHOWN) {
        Some((end, _)) => Cow::Owned(format!("{}…", &name[..end])),
        None => Cow::Borrowed(name),
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, step) in self.0.iter().enumerate() {
            match step {
                Step::Key(key) if i == 0 => f.write_str(&short(key))?,
                Step::Key(key) => write!(f, ".{}", short(key))?,
                Step::Index(index) => write!(f, "[{index}]")?,
            }
        }
        Ok(())
    }
}
