//! The overview: who sees which problems, and the problems of servers. `manager` has scripts for those of services.

use model::{Problem, ProblemKind};
use proto::v1::{self, AccessRole, control_client::ControlClient};

use crate::{
    agent::Agent,
    cluster::{Cluster, leader},
    fixture::{PATIENCE, Server, apply_of, declaration, eventually, everything, within},
    founded::{Founded, bearer, with},
};

fn problems(answer: v1::GetOverviewResponse) -> Vec<Problem> {
    answer.problems.into_iter().map(|problem| problem.try_into().unwrap()).collect()
}

/// Waits until a server lists a problem of this kind whose subject reads so, and returns it.
pub(crate) async fn wait_for_problem(server: &Server, kind: ProblemKind, subject: &str) -> Problem {
    // Hosts are lost after 10 s, which begin again with each election.
    within(PATIENCE * 3, kind.as_str(), || async {
        let read = if kind == ProblemKind::NoLeader { "stale" } else { "leader" };
        let request = with(v1::GetOverviewRequest::default(), &[("wharf-read", read)]);
        let answer =
            server.control().await.get_overview(request).await.map_err(|status| status.to_string())?;
        let found = problems(answer.into_inner());
        let is_meant = |problem: &&Problem| problem.kind == kind && problem.subject.to_string() == subject;
        found.iter().find(is_meant).cloned().ok_or(format!("{found:?}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_viewer_of_one_namespace_sees_its_lost_node_and_nothing_of_others() {
    let founded = Founded::start().await;
    let viewer = founded.token("viewer", AccessRole::Viewer, &["shop"], None).await;
    let mut control = founded.server.control().await;
    let settings = v1::ChangeSettingsRequest { node_lost_after_ms: Some(5_000), ..Default::default() };
    founded.root().await.change_settings(settings).await.unwrap();
    let mut agent = Agent::start(&founded.server, 1).await;
    let in_namespace = |namespace: &str, name| {
        let mut declared = declaration(name, "image: hello");
        declared.service.as_mut().unwrap().namespace = namespace.to_owned();
        declared
    };
    let apply = apply_of([in_namespace("shop", "web"), in_namespace("secret", "plans")]);
    eventually("it is applied", || async { control.clone().apply(apply.clone()).await }).await;
    agent.wanted(2).await;
    for (node, services) in [("n1", 2), ("n2", 0)] {
        let request = v1::StatusRequest { on_node: Some(node.to_owned()), ..everything() };
        assert_eq!(control.status(request).await.unwrap().into_inner().services.len(), services);
    }
    drop(agent);
    let lost = wait_for_problem(&founded.server, ProblemKind::NodeLost, "node n1").await;
    assert_eq!(lost.affected.len(), 2, "{lost:?}");

    let (users, shown) = (ControlClient::new(founded.over_tls(&viewer).await), bearer(&viewer));
    let ask = async |namespace: Option<&str>| {
        let request =
            v1::GetOverviewRequest { namespace: namespace.map(str::to_owned), only_problems: false };
        users.clone().get_overview(with(request, &[("authorization", &shown)])).await
    };
    let seen = ask(None).await.unwrap().into_inner();
    assert!(!format!("{seen:?}").contains("secret"), "{seen:?}");
    assert_eq!((seen.workloads.len(), seen.nodes), (1, Some(v1::HostCount { ready: 0, total: 1 })));
    let seen: Vec<_> = problems(seen).iter().map(|problem| (problem.id(), problem.affected.len())).collect();
    assert_eq!(seen, [(lost.id(), 1)]);
    assert_eq!(ask(Some("secret")).await.unwrap_err().code(), tonic::Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_server_puts_the_quorum_at_risk_and_the_last_one_reports_that_there_is_no_leader() {
    let cluster = Cluster::of(1..=3);
    let mut servers = cluster.start_three().await;
    let leading = leader(&servers).await;
    let follower = if leading == 1 { 2 } else { 1 };
    servers.remove(&follower).unwrap().stop().await;
    wait_for_problem(&servers[&leading], ProblemKind::QuorumAtRisk, &format!("server server-{follower}"))
        .await;
    servers.pop_first().unwrap().1.stop().await;
    wait_for_problem(servers.values().next().unwrap(), ProblemKind::NoLeader, "cluster").await;
}
