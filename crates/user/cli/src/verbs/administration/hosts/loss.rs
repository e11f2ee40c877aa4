//! `wharf host loss`: prints what the loss of each host would cost, and tells scripts about it by its exit code.

use client::{
    host_loss::{self, HostLoss},
    text::{lines, one_line},
};

use crate::{
    args::{Global, Output},
    connect::connect,
    exit::{Code, Failure},
    output::print,
};

pub(super) async fn run(global: &Global, hosts: Vec<String>, output: &Output) -> Result<Code, Failure> {
    let hosts = host_loss::predict(&mut connect(global).await?, hosts).await?;
    print(&output.render(&hosts, || Vec::from_iter(hosts.iter().map(paragraph)).join("\n"))?)?;
    let codes = hosts.iter().flat_map(|host| &host.costs).map(|cost| match cost.severity.as_str() {
        "critical" => Code::CriticalProblems,
        "note" => Code::Done,
        _ => Code::Warnings,
    });
    Ok(codes.max().unwrap_or(Code::Done))
}

/// States each remedy once, because the routes and services that share a cause share its remedy.
fn paragraph(HostLoss { host, costs }: &HostLoss) -> String {
    let mut all = vec![format!("If {host} is lost:")];
    all.extend(costs.is_empty().then(|| "  no outage or loss of data is expected".to_owned()));
    for (index, cost) in costs.iter().enumerate() {
        all.push(format!("  {}: {}", cost.severity, cost.text));
        let is_known = costs[..index].iter().any(|it| (&it.cause, &it.remedy) == (&cost.cause, &cost.remedy));
        all.extend((!is_known && !cost.remedy.is_empty()).then(|| format!("    remedy: {}", cost.remedy)));
    }
    lines(all.iter().map(|line| one_line(line)))
}
