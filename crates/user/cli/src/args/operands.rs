//! The parts of any command line that decide about its namespace in the folder of a project, and whether it names its
//! cluster.

use clap::{ArgMatches, Command};

#[derive(Clone, Debug, Default)]
pub struct Operands {
    /// The arguments that can name objects.
    pub words: Vec<String>,
    pub is_for_all_namespaces: bool,
    pub is_stale: bool,
    /// The command with its subcommands, without aliases: `volume`, `rm`.
    pub path: Vec<String>,
    pub is_dry_run: bool,
}

/// The positional arguments that name no object of a namespace.
const OTHERS: [&str; 8] = ["command", "first", "texts", "key", "node", "file", "folder", "path"];

impl Operands {
    pub(super) fn of(command: &Command, matches: &ArgMatches) -> Operands {
        let is_set = |id| matches!(matches.try_get_one(id), Ok(Some(true)));
        if let Some((name, inner)) = matches.subcommand()
            && let Some(command) = command.find_subcommand(name)
        {
            let mut operands = Operands::of(command, inner);
            operands.path.insert(0, name.to_owned());
            operands.is_dry_run |= is_set("dry_run");
            return operands;
        }
        let ids =
            command.get_positionals().map(|arg| arg.get_id().as_str()).filter(|id| !OTHERS.contains(id));
        let words = ids.chain(["from"]).filter_map(|id| matches.try_get_raw(id).ok()?).flatten();
        Operands {
            words: words.map(|word| word.to_string_lossy().into_owned()).collect(),
            is_for_all_namespaces: is_set("all_namespaces"),
            is_stale: is_set("stale"),
            path: Vec::new(),
            is_dry_run: is_set("dry_run"),
        }
    }
}
