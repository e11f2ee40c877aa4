//! `wharf man`: writes the manual pages of all commands, for packages.

use std::path::Path;

use clap::CommandFactory;

use crate::{
    args::Args,
    exit::{Code, Failure, OrFail as _},
};

pub fn run(folder: &Path) -> Result<Code, Failure> {
    // Building the command gives the pages complete names, such as "wharf cluster init".
    let mut command = Args::command().disable_help_subcommand(true);
    command.build();
    let written = clap_mangen::generate_to(command, folder);
    written.or_cannot("write to", folder)?;
    Ok(Code::Done)
}
