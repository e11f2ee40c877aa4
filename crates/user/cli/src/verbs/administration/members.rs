//! The output of `wharf cluster status` and `wharf cluster members`.

use client::{
    display::or_dash,
    views::{self, Cluster, Member, Voters},
};
use proto::v1;

use crate::{
    args::ListOptions,
    exit::Failure,
    output::{format::List, table::Table},
};

const HEADINGS: [&str; 7] = ["NAME", "ID", "ADDRESS", "ROLE", "LEADER", "LEVEL", "WAITING ON"];

pub(crate) fn list(seen: &v1::GetClusterResponse, options: &ListOptions) -> Result<List, Failure> {
    options.list(views::cluster(seen).members, &HEADINGS, row)
}

pub(crate) fn status(seen: &v1::GetClusterResponse) -> String {
    let view = views::cluster(seen);
    let cluster = &view.cluster;
    if seen.server.is_none() {
        return format!(
            "cluster  {cluster}\nservers  only this host; create a cluster that others can join with `wharf cluster init`\n"
        );
    }
    let leader = view.leader.as_deref().unwrap_or("none that this server can reach");
    let (voters, level) =
        (voters(&view), level(&view, view.leader.as_deref().filter(|_| seen.leader != seen.server)));
    let members = Table::new(&HEADINGS, view.members.iter().map(row).collect());
    let version = model::FeatureLevel(view.level);
    format!(
        "cluster  {cluster}\nleader   {leader}\nvoters   {voters}\nlevel    {level}\nuses     {version}\n\n{members}"
    )
}

fn voters(cluster: &Cluster) -> String {
    let Voters { total, majority, unreachable, can_fail } = &cluster.voters;
    let can_fail = can_fail.unwrap_or_default();
    match unreachable.as_deref() {
        None if cluster.leader.is_none() => {
            format!(
                "{total}; no quorum here: this server is cut off, or fewer than {majority} work. If the others \
                 have no leader either, and most are lost for good, see `wharf cluster recover --help`"
            )
        }
        None => format!("{total}; quorum is {majority}; the leader did not report which are reachable"),
        Some([]) => format!("{total}, all reachable; {can_fail} can fail"),
        Some(silent) => format!("{total}, unreachable: {}; {can_fail} more can fail", silent.join(", ")),
    }
}

/// Describes the feature level in use and the servers that prevent a higher one, which only the leader knows.
/// `other_leader` is the name of the leader if another server has answered.
fn level(cluster: &Cluster, other_leader: Option<&str>) -> String {
    let in_use = cluster.level;
    let newest = cluster.members.iter().filter_map(|member| member.level).max().unwrap_or_default();
    if newest <= in_use {
        return in_use.to_string();
    }
    if let Some(leader) = other_leader {
        return format!("{in_use}; {newest} after all servers have reported it to the leader, {leader}");
    }
    let is_older = |member: &&Member| member.desired_role != "removed" && member.level < Some(newest);
    let older: Vec<&str> =
        cluster.members.iter().filter(is_older).map(|member| member.name.as_str()).collect();
    match older[..] {
        [] => format!(
            "{in_use}; {newest} once all agents have it, or after an interrupted `wharf cluster upgrade` is repeated"
        ),
        _ => format!("{in_use}; {newest} once these servers run with it: {}", older.join(", ")),
    }
}

fn row(member: &Member) -> Vec<String> {
    let Member { name, id, address, role, desired_role, leader, level, waiting_on, other_addresses: _ } =
        member.clone();
    let role = match role {
        Some(role) if role == desired_role => role.to_owned(),
        role => format!("{}, becomes {desired_role}", role.unwrap_or("not yet")),
    };
    let leader = if leader { "yes" } else { "no" }.to_owned();
    vec![name, id, address, role, leader, or_dash(level), or_dash(waiting_on)]
}

#[cfg(test)]
mod tests {
    use proto::v1::MemberPart;
    use serde_json::json;

    use super::*;

    fn member(id: u64, name: &str, level: Option<u32>) -> v1::MemberStatus {
        let member = v1::Member {
            id,
            name: name.to_owned(),
            address: format!("10.0.0.{id}:7400"),
            part: MemberPart::Voter.into(),
            ..v1::Member::default()
        };
        v1::MemberStatus {
            member: Some(member),
            now: Some(MemberPart::Voter.into()),
            level,
            ..Default::default()
        }
    }

    fn cluster() -> v1::GetClusterResponse {
        let members =
            vec![member(1, "host-10", Some(1)), member(2, "host-2", Some(1)), member(3, "host-1", None)];
        v1::GetClusterResponse { cluster: 7, server: Some(2), leader: Some(2), members, level: 1 }
    }

    #[test]
    fn lists_servers_by_name_and_the_number_that_can_fail() {
        let text = status(&cluster());
        assert!(
            text.contains("leader   host-2\nvoters   3, unreachable: host-1; 0 more can fail\n"),
            "{text}"
        );
        let rows: Vec<Vec<&str>> =
            text.lines().skip(6).map(|line| line.split_whitespace().collect()).collect();
        let expected = ["NAME", "ID", "ADDRESS", "ROLE", "LEADER", "LEVEL", "WAITING", "ON"];
        assert_eq!(rows[0], expected);
        assert_eq!(
            rows[1..].iter().map(|row| (row[0], row[4])).collect::<Vec<_>>(),
            [("host-1", "no"), ("host-2", "yes"), ("host-10", "no")]
        );
        assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn a_server_without_a_leader_speaks_only_for_itself() {
        let text = status(&v1::GetClusterResponse { leader: None, ..cluster() });
        assert!(text.contains("leader   none that this server can reach\n"), "{text}");
        assert!(text.contains("this server is cut off, or fewer than 2 work. If the others"), "{text}");
    }

    #[test]
    fn json_contains_the_same() {
        let json = views::to_json(views::cluster(&cluster()));
        assert_eq!(
            json["voters"],
            json!({ "total": 3, "majority": 2, "unreachable": ["host-1"], "canFail": 0 })
        );
        assert_eq!((&json["leader"], &json["members"][1]["leader"]), (&json!("host-2"), &json!(true)));
    }
}
