//! Hides the stored variables of a project in messages. A CI system cannot do that, because it does not know them.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    sync::{PoisonError, RwLock},
};

/// Shorter values, such as `true` or `shop`, would hide ordinary words.
const MIN_BYTES: usize = 8;

/// The longest first, because one can contain another.
static HIDDEN: RwLock<BTreeSet<(Reverse<usize>, String)>> = RwLock::new(BTreeSet::new());

/// Hides each line of a value from now on, also with the escapes of a quoted text.
pub fn add(value: &str) {
    let lines = value.lines().map(str::trim).filter(|line| line.len() >= MIN_BYTES);
    let forms = lines.flat_map(|line| [line.to_owned(), line.replace('\\', "\\\\").replace('"', "\\\"")]);
    HIDDEN
        .write()
        .unwrap_or_else(PoisonError::into_inner)
        .extend(forms.map(|text| (Reverse(text.len()), text)));
}

pub fn hides_any() -> bool {
    !HIDDEN.read().unwrap_or_else(PoisonError::into_inner).is_empty()
}

pub fn masked(text: &str) -> String {
    let hidden = HIDDEN.read().unwrap_or_else(PoisonError::into_inner);
    hidden.iter().fold(text.to_owned(), |text, (_, value)| text.replace(value, compose::MASK))
}
