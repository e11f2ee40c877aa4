//! `wharf completion`: prints a script with which a shell asks this program for completions.

use clap_complete::env::Shells;

use crate::{
    exit::{Code, Failure},
    output,
};

/// The variable with which the script calls the program: see `main`.
pub const VARIABLE: &str = "WHARF_COMPLETE";

/// If zsh loads the script as the function `_wharf`, as packages install it, this is already the first completion.
const ZSH_AUTOLOAD: &str =
    "if [[ $funcstack[1] == _wharf ]]; then _clap_dynamic_completer_wharf \"$@\"; fi\n";

pub fn run(shell: clap_complete::Shell) -> Result<Code, Failure> {
    let shell = shell.to_string();
    let unknown = || Failure::new(format!("there is no completion for {shell}"));
    let mut script = Vec::new();
    let completer = Shells::builtins();
    let completer = completer.completer(&shell).ok_or_else(unknown)?;
    completer
        .write_registration(VARIABLE, "wharf", "wharf", "wharf", &mut script)
        .map_err(|error| unknown().caused_by(error))?;
    if shell == "zsh" {
        script.extend_from_slice(ZSH_AUTOLOAD.as_bytes());
    }
    output::print_raw(&script)?;
    Ok(Code::Done)
}
