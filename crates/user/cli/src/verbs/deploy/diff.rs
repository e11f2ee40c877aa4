//! `wharf diff`: prints what applying manifests would change.
//!
//! Differences are not a failure: the exit code is 0, unless `--exit-code` is given.

use deploy_planner::Options;

use super::apply::{self, Deploy, Manner};
use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    manifests,
    output::{
        eprint,
        masks::masked,
        plan::{self, Detail},
        print,
    },
};

pub async fn run(global: &Global, args: args::Diff) -> Result<Code, Failure> {
    let options = Options { is_dry_run: true, ..apply::options(&args.manifests) };
    let manner = Manner { application: args.manifests.application.clone(), ..Manner::default() };
    let input = manifests::read_named(global, args.manifests).await?;
    let mut deploy = Deploy::plan(&mut connect(global).await?, &input, &options, manner).await?;
    deploy.prepare().await?;
    let planned = deploy.preview().await?;
    let output = &args.format.output;
    let text = if output.is_data() {
        eprint(&plan::notes(&planned));
        output.render(&plan::json(&planned), String::new)?
    } else {
        masked(&plan::describe(&planned, Detail::Fields))
    };
    print(&text)?;
    apply::print_warnings(&planned)?;
    Ok(if args.exit_code && planned.has_changes() { Code::Differs } else { Code::Done })
}
