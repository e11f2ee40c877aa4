//! Suggestions for invalid scalars of any type. Each one was checked: the suggested text is valid.

use super::{Invalid, Quoted};
use crate::characters;
use crate::tree::Scalar;

/// Returns a fix if the scalar would be valid with ordinary characters instead of those that only look like them.
pub(super) fn look_alike_fix<V>(
    scalar: &Scalar,
    read: impl Fn(&Scalar) -> Result<V, Invalid>,
) -> Option<String> {
    let (found, meant) = characters::corrected(&scalar.text)?;
    let is_valid = |plain| read(&Scalar::new(meant.clone(), plain)).is_ok();
    let written = if is_valid(true) { meant.clone() } else { format!("{meant:?}") };
    let is_fix = is_valid(true) || is_valid(false);
    is_fix.then(|| format!("it contains {}: write `{written}`", characters::describe(found)))
}

/// Returns a fix if adding or removing quotes would make the scalar valid.
pub(super) fn kind_fix<V>(scalar: &Scalar, read: impl Fn(&Scalar) -> Result<V, Invalid>) -> Option<String> {
    if scalar.is_substituted {
        return Some(format!("with the values of its variables it is {}", Quoted(scalar)));
    }
    read(&Scalar::new(scalar.text.clone(), !scalar.plain)).ok()?;
    Some(match scalar.plain {
        true => format!("put it in quotes to make it text: \"{}\"", scalar.text),
        false => format!("remove the quotes: {}", scalar.text),
    })
}
