//! Names the cluster before a command changes it, so that habits from a laptop do not hit production unnoticed.

use std::io::{IsTerminal as _, stderr};

use client::{ConnectionTarget, text::one_line};

use crate::{
    args::{Global, SelectedCluster},
    manifests::projects,
    output::report,
};

/// The last words of the commands that change nothing. A new command counts as a change until it is listed.
const READING: &str = "audit ca cluster completion config convert describe diff events explain files get history \
                       images inspect logs ls man members port port-forward ps schema stats status top ui version \
                       volumes wait whoami";

/// Also tells projects which of their `x-wharf.contexts` applies. Errors are left to the command itself.
pub(super) fn announce(global: &Global) {
    let context = global.selected_context().ok().flatten();
    let remote = match global.cluster() {
        Ok(SelectedCluster::Target(ConnectionTarget::Remote(cluster))) => {
            Some((cluster.selected_by, cluster.addresses))
        }
        Ok(SelectedCluster::Login(locator)) => Some(("WHARF_CLUSTER".to_owned(), locator.addresses)),
        Ok(SelectedCluster::Target(ConnectionTarget::Socket(_))) | Err(_) => None,
    };
    let stated = || std::env::var("WHARF_PROJECT_CONTEXT").ok().filter(|name| !name.is_empty());
    if let Some(name) = context.or_else(stated).or_else(|| Some(remote.as_ref()?.0.clone())) {
        projects::select_context(name);
    }
    if let Some((setting, addresses)) =
        remote.filter(|_| is_change(global) && (!global.quiet || stderr().is_terminal()))
    {
        report(&format!(
            "cluster: {}\n",
            one_line(&format!("{setting} ({})", model::listing::first_few(&addresses, 3)))
        ));
    }
}

fn is_change(global: &Global) -> bool {
    match Vec::from_iter(global.operands.path.iter().map(String::as_str))[..] {
        // `host add` can create a cluster, and its plan names the one that it changes.
        [] | ["context" | "login" | "add", ..] | ["compose"] | ["host", "add"] => false,
        ["volume" | "backup", "cp"] | ["volume" | "cluster", "backup"] => false,
        // Scripts expect only the output of their own command.
        [.., "exec"] => stderr().is_terminal(),
        [.., last] => !global.operands.is_dry_run && !READING.split(' ').any(|word| word == last),
    }
}
