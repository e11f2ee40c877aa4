//! The question before a command carries out its plan.

use std::io::{IsTerminal as _, stdin};

use crate::{
    exit::{Failure, OrFail as _},
    output::report,
};

/// Fails unless the user agrees on a terminal.
pub(super) fn confirm() -> Result<(), Failure> {
    let mut answer = String::new();
    if stdin().is_terminal() {
        report("Continue? [y/N] ");
        stdin().read_line(&mut answer).or_fail("the answer cannot be read")?;
    }
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new("nothing was changed").help("--yes carries out this plan")),
    }
}
