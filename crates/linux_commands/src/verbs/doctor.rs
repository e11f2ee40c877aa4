//! `wharf doctor`: checks the requirements of wharf on this host, and explains the effects of missing ones.

use std::path::Path;

use cli::{Code, Failure, args, print};
use client::{text::count, views::to_json};
use model::ReplicaRange;
use owo_colors::OwoColorize;
use serde::Serialize;

/// The result of one check.
#[derive(Serialize)]
struct Finding {
    part: &'static str,
    name: String,
    status: Status,
    detail: String,
    cost: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Ok,
    Warning,
    Missing,
}

pub fn run(args: args::Doctor) -> Result<Code, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new("the checks must run as root").help("use sudo"));
    }
    let findings = findings(&args.data);
    print(&args.format.output.render(&findings, || findings.iter().map(render).collect())?)?;
    let missing = findings.iter().filter(|finding| finding.status == Status::Missing).count();
    if missing > 0 {
        return Err(Failure::new(format!(
            "this host does not meet {} of wharf",
            count(missing as u64, "requirement")
        )));
    }
    Ok(Code::Done)
}

/// Returns the results for a bug report.
pub(super) fn report(data: &Path) -> String {
    if !rustix::process::geteuid().is_root() {
        return "not checked, because root is required\n".to_owned();
    }
    findings(data).iter().map(|finding| format!("{}\n", to_json(finding))).collect()
}

/// Adds the results for `wharf host add`.
pub(super) fn examine(data: &Path, facts: &mut cli::steps::Facts) {
    for Finding { name, status, detail, cost, .. } in findings(data) {
        let text = format!("{name}: {detail}{}", cost.map(|cost| format!("; {cost}")).unwrap_or_default());
        match (status, name.as_str()) {
            (Status::Ok, _) => {}
            (Status::Warning, "other firewalls") => facts.has_firewall = true,
            (Status::Warning, "addresses") => {
                facts.warnings.push(format!("{text}. `wharf host add` has --replica-range too"))
            }
            (Status::Warning, _) => facts.warnings.push(text),
            (Status::Missing, _) => {
                facts.obstacles.push(format!("{text}; install the standard kernel of a current distribution"))
            }
        }
    }
}

/// Runs all checks. `data` does not need to exist.
fn findings(data: &Path) -> Vec<Finding> {
    // Checks the file system of the closest existing folder. The root folder always exists.
    let existing = data.ancestors().find(|folder| folder.is_dir()).unwrap_or(Path::new("."));
    let runtime = runtime::doctor(existing).into_iter().map(|check| Finding {
        part: "runtime",
        name: check.name.to_string(),
        status: match check.status {
            runtime::CheckStatus::Ok => Status::Ok,
            runtime::CheckStatus::Warning => Status::Warning,
            runtime::CheckStatus::Missing => Status::Missing,
        },
        detail: check.detail.to_string(),
        cost: Some(check.cost.to_string()).filter(|cost| !cost.is_empty()),
    });
    // The subnet of this node, or the default range if the host is not a node yet.
    let replicas =
        agent::known_subnet(&data.join("agent")).unwrap_or_else(|| ReplicaRange::default().range());
    let network = network::doctor(replicas).into_iter().map(|check| Finding {
        part: "network",
        name: check.name.to_owned(),
        status: match check.status {
            network::Status::Ok => Status::Ok,
            network::Status::Warning => Status::Warning,
            network::Status::Missing => Status::Missing,
        },
        detail: check.detail,
        cost: Some(check.cost.to_owned()).filter(|cost| !cost.is_empty()),
    });
    runtime.chain(network).collect()
}

fn render(finding: &Finding) -> String {
    let status = match finding.status {
        Status::Ok => format!("{:<8}", "ok".green()),
        Status::Warning => format!("{:<8}", "warning".yellow()),
        Status::Missing => format!("{:<8}", "missing".red()),
    };
    let mut text = format!("{status} {:<22} {}\n", finding.name, finding.detail);
    if let Some(cost) = &finding.cost {
        text.push_str(&format!("{:<32}{}\n", "", cost.dimmed()));
    }
    text
}
