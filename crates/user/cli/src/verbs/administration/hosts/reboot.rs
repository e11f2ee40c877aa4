//! `wharf host reboot`: drains, updates and reboots one host after the other.
//!
//! The cluster remembers the progress, so that a repeated command continues from any machine: the reason of a drain tells
//! whose it is, and the [`RebootRecord`] of the node has the rest. `checks` has the decisions.

mod checks;

use std::{cell::Cell, collections::BTreeSet, time::Duration};

use client::{
    host_loss,
    query::{self, StatusQuery},
    status::{ClusterStatus, NodeView},
};
use host_planner::members::Members;
use model::{NodeId, RebootRecord, RebootRequest, ReplacedCordon, Scheduling, ServiceKey};
use proto::v1::{
    self,
    change_node_request::{Change, Cordon, Drain, PrepareReboot, Uncordon},
};

use super::{approve, as_cause, cluster::Cluster, remote::Remote};
use crate::{
    args::{Global, hosts::Reboot},
    exit::{Code, Failure},
    output::{eprint, say, warn_of},
    signals::with_cleanup,
    verbs::data::backups,
};
use checks::{REASON, RebootProgress};

const PRINT_BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
/// The time for which a host and the services have to be healthy.
const STEADY: Duration = Duration::from_secs(6);
/// The time that a member gets to return before the plan is refused. A command that has just failed may have stopped it.
const RETURN: Duration = Duration::from_secs(45);
const REPEAT: &str = "the same command continues, and skips the hosts that it has rebooted";

/// A host with its part of the plan.
struct Turn {
    host: Remote,
    name: String,
    node: Option<NodeId>,
    stage: RebootProgress,
    /// The services that the plan names as down during the reboot.
    interrupted: BTreeSet<ServiceKey>,
}

struct Run<'a> {
    cluster: &'a Cluster,
    args: &'a Reboot,
    /// The node to reopen after a failure. One that is about to go down stays drained.
    closed: Cell<Option<NodeId>>,
}

pub(super) async fn run(global: &Global, args: Reboot) -> Result<Code, Failure> {
    let cluster = Cluster::selected(global).await?;
    let run = Run { cluster: &cluster, args: &args, closed: Cell::new(None) };
    let Some(turns) = run.plan().await? else { return Ok(Code::Done) };
    let all = async {
        for turn in &turns {
            run.take(turn).await?;
        }
        for node in turns.iter().filter_map(|turn| turn.node) {
            run.edit_record(node, |record| record.request = None).await?;
        }
        Ok::<_, Failure>(())
    };
    let failure = match with_cleanup(all).await? {
        Some(Ok(())) => {
            say("all hosts are rebooted and healthy");
            return Ok(Code::Done);
        }
        Some(Err(failure)) => Failure::new("the reboots have stopped").because(as_cause(&failure)),
        None => Failure::new("the reboots were interrupted").code(Code::Interrupted),
    };
    let Some(node) = run.closed.get() else { return Err(failure.help(REPEAT)) };
    Err(match async { run.reopen(node).await.and(run.restore_cordon(node).await) }.await {
        Ok(()) => failure.help(REPEAT),
        Err(next) => failure.because(format!("the node stays drained: {}", as_cause(&next))).help(REPEAT),
    })
}

impl Run<'_> {
    /// Shows the plan, and returns its turns if they are to be taken.
    async fn plan(&self) -> Result<Option<Vec<Turn>>, Failure> {
        let Run { cluster, args, .. } = self;
        client::nodes::wait_until_known(&cluster.client).await?;
        let incomplete = async |_: &Members| Ok(checks::incomplete_groups(&self.status().await?).next());
        // A group that still lacks a member after this wait becomes an obstacle of the plan.
        tokio::time::timeout(RETURN, self.wait(Duration::ZERO, incomplete)).await.ok();
        let (members, status) = (cluster.members().await?, self.status().await?);
        let mut named = BTreeSet::from_iter(args.hosts.iter().map(String::as_str));
        named.extend(members.names().filter(|_| args.hosts.is_empty()));
        let (mut turns, mut obstacles) = (Vec::<Turn>::new(), checks::obstacles(&status));
        for named in named {
            if args.hosts.is_empty() && cluster.destinations(&members.named(named))?.is_empty() {
                obstacles
                    .push(format!("the destination of {named} is unknown; name it, as in `root@{named}`"));
                continue;
            }
            let host = cluster.open(&members, named, &args.options.from).await?;
            let destination = &host.destination;
            let node = members.node_of(&host.facts).map(|node| node.id);
            let seen = status.nodes.iter().find(|it| Some(it.node.info.id) == node);
            let stage =
                seen.map_or(RebootProgress::Due, |it| checks::stage(it, &host.facts.boot_id, status.now));
            obstacles.extend(obstacle(&host, &members, stage).map(|it| format!("{destination}: {it}")));
            let name = members.name_of(&host.facts).unwrap_or(named);
            if turns.iter().all(|turn| turn.name != name) {
                turns.push(Turn { name: name.to_owned(), host, node, stage, interrupted: [].into() });
            }
        }
        turns.sort_by_key(|turn| checks::rank(&status, turn.node));
        let command = args.run.as_ref().map(|command| format!(", after running `{command}`"));
        let mut plan =
            vec![format!("reboot hosts of {}{}", cluster.title(&members), command.unwrap_or_default())];
        let losses = host_loss::predict(&mut cluster.client.clone(), Vec::new()).await?;
        for turn in &mut turns {
            let done = if turn.stage == RebootProgress::Rebooted {
                " was rebooted by an interrupted command"
            } else {
                ""
            };
            plan.push(format!("  {} ({}){done}", turn.name, turn.host.destination));
            if turn.stage != RebootProgress::Rebooted {
                let drain = self.forecast(turn.node).await?;
                let stuck = checks::stuck_members(&status, turn.node, &drain);
                obstacles.extend(stuck.map(|reason| format!("{}: {reason}", turn.host.destination)));
                turn.interrupted = checks::interrupted(&status, turn.node, &drain);
                let costs = losses.iter().filter(|loss| loss.host == turn.name).flat_map(|loss| &loss.costs);
                plan.extend(
                    checks::effects(&turn.interrupted, &drain, costs).iter().map(|it| format!("    {it}")),
                );
            }
        }
        if !approve(&plan, obstacles, &args.options)? {
            return Ok(None);
        }
        for turn in &turns {
            cluster.remember(&turn.host, &members).await?;
        }
        Ok(Some(turns))
    }

    async fn take(&self, turn: &Turn) -> Result<(), Failure> {
        let (Turn { host, name, .. }, before) = (turn, self.status().await?);
        if turn.stage != RebootProgress::Rebooted {
            self.empty(turn).await?;
            if let Some(command) = self.args.run.as_ref().filter(|_| turn.stage == RebootProgress::Due) {
                say(format_args!("running the command on {name}"));
                let script = "c=$(cat); DEBIAN_FRONTEND=noninteractive sh -c \"$c\" >&2";
                host.run(script, command.as_bytes()).await?;
                // Another host may have failed meanwhile.
                self.wait_until_dispensable(turn).await?;
            }
            if turn.stage == RebootProgress::Due {
                self.save_failovers(turn).await?;
            }
            self.reboot(turn).await?;
        }
        let stays = |failure: Failure| failure.because(format!("{name} stays drained until it is healthy"));
        self.wait(STEADY, async |now| Ok(now.fault_of(&host.facts))).await.map_err(stays)?;
        let Some(node) = turn.node else { return Ok(()) };
        self.closed.set(Some(node));
        self.reopen(node).await?;
        self.wait(STEADY, async |_| Ok(checks::unrecovered(&before, &self.status().await?))).await?;
        self.restore_cordon(node).await?;
        self.closed.set(None);
        say(format_args!("{name} is back"));
        Ok(())
    }

    /// Drains the node, unless it is drained already.
    async fn empty(&self, turn: &Turn) -> Result<(), Failure> {
        if let Some(node) = turn.node {
            say(format_args!("draining {}", turn.name));
            self.closed.set((turn.stage == RebootProgress::Due).then_some(node));
            let scheduling = self.node(node).await?.node.scheduling;
            if let Scheduling::Cordoned { reason, .. } = &scheduling {
                let cordon = ReplacedCordon { reason: reason.clone() };
                self.edit_record(node, |record| record.cordon = Some(cordon)).await?;
            }
            if !matches!(scheduling, Scheduling::Draining { .. }) {
                self.cluster
                    .change(
                        node,
                        Change::Drain(Drain {
                            within_ms: None,
                            reason: Some(REASON.to_owned()),
                            moves_volumes: false,
                        }),
                    )
                    .await?;
            }
        }
        self.wait_until_dispensable(turn).await
    }

    async fn wait_until_dispensable(&self, turn: &Turn) -> Result<(), Failure> {
        self.wait(Duration::ZERO, async |now| {
            let own = now.server_of(&turn.host.facts).map(|server| server.id);
            let failed = now.servers.iter().find(|it| !it.is_healthy && own.is_some_and(|own| own != it.id));
            if let Some(server) = failed {
                return Ok(Some(format!("server {} does not work, and the quorum needs it", server.name)));
            }
            let Some(node) = turn.node else { return Ok(None) };
            let drain = self.forecast(turn.node).await?;
            Ok(checks::undrained(&self.status().await?, node, &drain, &turn.interrupted))
        })
        .await
    }

    /// Stops the writers with `failover`, and backs their volumes up. They lose nothing then if the host stays away.
    async fn save_failovers(&self, Turn { name, node, .. }: &Turn) -> Result<(), Failure> {
        let (Some(node), mut client) = (*node, self.cluster.client.clone()) else { return Ok(()) };
        let all = client::volumes::list_again(&mut client, None).await?.volumes;
        let volumes = checks::failover_volumes(&self.status().await?, all, node);
        if volumes.is_empty() {
            return Ok(());
        }
        say(format_args!("stopping the services with `failover` on {name} for a last backup"));
        self.cluster.change(node, Change::PrepareReboot(PrepareReboot { is_cancelled: false })).await?;
        self.wait(Duration::ZERO, async |_| Ok(checks::remaining_writer(&self.status().await?, node)))
            .await?;
        let saved = tokio::time::timeout(self.args.timeout, backups::of_volumes(&mut client, &volumes)).await;
        let cause = match (saved, self.node(node).await?.node.reboot) {
            (_, None) => {
                return Err(Failure::new(format!("{name} was not rebooted, because its drain was ended")));
            }
            (Ok(Ok(())), Some(model::Reboot::Due { .. })) => return Ok(()),
            (Ok(Err(failure)), _) => as_cause(&failure),
            (Ok(Ok(())) | Err(_), _) => "the last backup has taken too long".to_owned(),
        };
        // Security updates must not depend on the bucket.
        warn_of(&[format!("if {name} stays away, its projects wait for it, and do not fail over: {cause}")]);
        Ok(())
    }

    async fn reboot(&self, Turn { host, name, node, stage, .. }: &Turn) -> Result<(), Failure> {
        let boot = host.facts.boot_id.trim();
        if let Some(node) = node {
            let request = RebootRequest { boot_id: boot.to_owned(), at: self.status().await?.now };
            self.edit_record(*node, |record| record.request = Some(request)).await?;
        }
        say(format_args!("rebooting {name}"));
        let closed = self.closed.take();
        // The connection may end before the answer, so a refusal is reported as output.
        let script = format!(
            "[ $(cat) != $({PRINT_BOOT_ID}) ] || said=$(systemctl reboot 2>&1) || echo refused: $said"
        );
        let answer = host.run(&script, boot.as_bytes()).await.unwrap_or_default();
        if answer.starts_with("refused:") && *stage == RebootProgress::Due {
            self.closed.set(closed);
            if let Some(node) = node {
                self.edit_record(*node, |record| record.request = None).await?;
            }
            return Err(Failure::new(format!("the reboot of {name} was {answer}")));
        }
        let is_back = async |_: &Members| {
            let is_new = host.run(PRINT_BOOT_ID, &[]).await.is_ok_and(|present| present != boot);
            Ok((!is_new).then(|| format!("{name} has not come back yet")))
        };
        let stays = |failure: Failure| failure.because(format!("{name} stays drained"));
        self.wait(Duration::ZERO, is_back).await.map_err(stays)
    }

    /// Ends the drain of this command, but not that of a user. The writers with `failover` return in both cases.
    async fn reopen(&self, node: NodeId) -> Result<(), Failure> {
        let found = self.node(node).await?;
        let change = match (checks::is_own_drain(&found), found.node.reboot) {
            (true, _) => Change::Uncordon(Uncordon {}),
            (false, Some(model::Reboot::Due { .. })) => {
                Change::PrepareReboot(PrepareReboot { is_cancelled: true })
            }
            (false, Some(model::Reboot::Over) | None) => return Ok(()),
        };
        self.cluster.change(node, change).await
    }

    async fn restore_cordon(&self, node: NodeId) -> Result<(), Failure> {
        let found = self.node(node).await?;
        if checks::is_own_drain(&found) {
            return Ok(());
        }
        let Some(ReplacedCordon { reason }) = found.node.reboot_record.cordon else { return Ok(()) };
        self.cluster.change(node, Change::Cordon(Cordon { reason })).await?;
        self.edit_record(node, |record| record.cordon = None).await
    }

    /// Like [`Cluster::wait`], and prints each reason once.
    async fn wait(
        &self,
        steady: Duration,
        mut fault: impl AsyncFnMut(&Members) -> Result<Option<String>, Failure>,
    ) -> Result<(), Failure> {
        let mut shown = BTreeSet::new();
        let showing = async |now: &Members| {
            let found = fault(now).await?;
            found
                .iter()
                .filter(|it| shown.insert(it.to_string()))
                .for_each(|it| eprint(&format!("  waiting: {it}\n")));
            Ok(found)
        };
        self.cluster.wait_up_to(self.args.timeout, steady, showing).await
    }

    async fn status(&self) -> Result<ClusterStatus, Failure> {
        Ok(query::status(&mut self.cluster.client.clone(), StatusQuery::all()).await?)
    }

    async fn node(&self, id: NodeId) -> Result<NodeView, Failure> {
        let all = query::status(&mut self.cluster.client.clone(), StatusQuery::nodes()).await?.nodes;
        let found = all.into_iter().find(|it| it.node.info.id == id);
        found.ok_or_else(|| Failure::new(format!("node {id} was removed")))
    }

    async fn forecast(&self, node: Option<NodeId>) -> Result<v1::ForecastDrainResponse, Failure> {
        let Some(NodeId(node)) = node else { return Ok(Default::default()) };
        Ok(self.cluster.client.clone().forecast_drain(v1::ForecastDrainRequest { node }).await?.into_inner())
    }

    async fn edit_record(&self, node: NodeId, edit: impl FnOnce(&mut RebootRecord)) -> Result<(), Failure> {
        let mut record = self.node(node).await?.node.reboot_record;
        edit(&mut record);
        self.cluster.change(node, Change::RebootRecord((&record).into())).await
    }
}

fn obstacle(Remote { facts, .. }: &Remote, members: &Members, stage: RebootProgress) -> Option<String> {
    if members.name_of(facts).is_none() {
        Some("it is not a host of this cluster".to_owned())
    } else if stage != RebootProgress::Due {
        None
    } else if own_boot_id().is_some_and(|own| own.trim() == facts.boot_id.trim()) {
        Some("this command runs there, and would end with it; run it on another machine".to_owned())
    } else if !members.are_supervised(facts) {
        Some("systemd does not run its daemons, so they would not return".to_owned())
    } else {
        None
    }
}

#[cfg(target_os = "linux")]
fn own_boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// Other systems are never hosts.
#[cfg(not(target_os = "linux"))]
fn own_boot_id() -> Option<String> {
    None
}
