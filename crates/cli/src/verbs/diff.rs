//! `wharf diff`: prints what applying manifests would change.
//!
//! Differences are not a failure: the exit code is 0, unless `--exit-code` is given.

use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    manifests,
    output::{plan::Detail, print},
    verbs::apply,
};

pub async fn run(global: &Global, args: args::Diff) -> Result<Code, Failure> {
    let manifests = manifests::read_named(global, args.manifests)?;
    let plan = apply::plan(&mut connect(global).await?, manifests, &mut None).await?;
    let output = &args.format.output;
    let text = if output.is_data() {
        output.render(&plan.json()?, String::new)?
    } else {
        plan.describe(Detail::Fields)?
    };
    print(&text)?;
    plan.print_warnings()?;
    Ok(if args.exit_code && plan.has_changes()? { Code::Differs } else { Code::Done })
}
