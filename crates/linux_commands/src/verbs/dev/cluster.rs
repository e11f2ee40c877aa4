//! The processes of a development cluster: starts them, waits until they work, and stops them in order.

use std::{future::Future, path::Path, time::Duration};

use cli::{Failure, Progress, Signals, Step, args::Global, at_socket, say};
use client::{Client, query::StatusQuery, watch::StatusWatch};
use futures_util::future::{join_all, select_all};

use super::{
    daemon::{self, Daemon},
    program::{ProcessHost, Program},
};

/// Starting takes seconds, or minutes on emulated hosts. After this time, something is wrong that the logs explain.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);

/// All daemons that were started.
#[derive(Default)]
pub struct Cluster {
    servers: Vec<Daemon>,
    agents: Vec<Daemon>,
}

/// The result of stopping the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// All processes have ended.
    All,
    /// The user did not want to wait. The agent stops the containers and then ends.
    LeftToAgent,
}

impl Cluster {
    /// Starts one server and one agent directly on this machine. Returns when the agent is connected to the server.
    pub async fn start_here(&mut self, global: &Global, data: &Path) -> Result<Client, Failure> {
        let socket = global.socket.as_os_str();
        let run = global.socket.parent().unwrap_or(Path::new("/run/wharf")).join("agent");
        let (server_data, agent_data) = (data.join("server"), data.join("agent"));
        let server = Program::new(
            &ProcessHost::Machine,
            &["server", "--supervised", "--loopback"],
            &[("--data", server_data.as_os_str()), ("--listen", socket)],
            &data.join("server.log"),
        );
        let agent = Program::new(
            &ProcessHost::Machine,
            &["agent", "--supervised", "--stop-on-exit"],
            &[("--data", agent_data.as_os_str()), ("--run", run.as_os_str()), ("--server", socket)],
            &data.join("agent.log"),
        );
        self.start_server("server".to_owned(), server)?;
        self.start_agent("agent".to_owned(), agent)?;
        let headline = "starting a server and an agent";
        self.until(headline, nodes_ready(global, &[])).await
    }

    pub fn start_server(&mut self, name: String, program: Program) -> Result<(), Failure> {
        self.servers.push(Daemon::start(name, program)?);
        Ok(())
    }

    pub fn start_agent(&mut self, name: String, program: Program) -> Result<(), Failure> {
        self.agents.push(Daemon::start(name, program)?);
        Ok(())
    }

    /// Waits for `work`, and shows the progress. Fails if a daemon cannot start.
    pub async fn until<T>(
        &mut self,
        headline: &str,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut progress = Progress::new();
        progress.show("wharf", &Step { headline: headline.to_owned(), detail: None });
        let ticks = async {
            loop {
                tokio::time::sleep(Progress::TICK).await;
                progress.tick();
            }
        };
        let logs = self.daemons().map(|daemon| daemon.log().display().to_string()).collect::<Vec<_>>();
        let broken = self.daemons().map(|daemon| Box::pin(daemon.cannot_start()));
        tokio::select! {
            done = work => done,
            () = ticks => unreachable!("ticks have no end"),
            (failure, ..) = select_all(broken) => Err(failure),
            () = tokio::time::sleep(STARTUP_TIMEOUT) => {
                let failure = Failure::new(format!("timeout: {headline}"));
                Err(failure.help(format!("see {}", logs.join(" and "))))
            }
        }
    }

    fn daemons(&mut self) -> impl Iterator<Item = &mut Daemon> {
        self.servers.iter_mut().chain(&mut self.agents)
    }

    /// Stops the agents first: they stop their containers, and report that to the servers.
    pub async fn stop(self, interrupts: &mut Signals) -> Stopped {
        let stop = async {
            join_all(self.agents.into_iter().map(stop_agent)).await;
            join_all(self.servers.into_iter().map(Daemon::stop)).await;
        };
        tokio::pin!(stop);
        let mut pressed = 0;
        loop {
            tokio::select! {
                _ = &mut stop => return Stopped::All,
                () = interrupts.next() => pressed += 1,
            }
            if pressed > 1 {
                say("not waiting; the agent stops the containers in the background");
                return Stopped::LeftToAgent;
            }
            say(
                "waiting until containers have stopped, within their stopGrace; press Ctrl-C again to exit now",
            );
        }
    }
}

/// Stops an agent. If it had crashed, its containers are still running: then another agent adopts and stops them.
async fn stop_agent(agent: Daemon) {
    let mut again = agent.program().clone();
    if agent.stop().await {
        return;
    }
    again.args.push("--stop-now".into());
    if !daemon::run_once(&again).await.unwrap_or(false) {
        let log = again.log.display();
        say(format_args!(
            "the agent cannot stop its containers, so some may still run: see {log}; the next `wharf dev` adopts them"
        ));
    }
}

/// Waits until all of these nodes are ready, or any node if there are no names.
pub async fn nodes_ready(global: &Global, names: &[String]) -> Result<Client, Failure> {
    loop {
        if let Ok(client) = at_socket(&global.socket).await {
            let mut watch = StatusWatch::new(&client, &StatusQuery::nodes());
            while let Ok(answer) = watch.next().await {
                let ready = answer.nodes.iter().filter(|node| node.readiness == model::NodeReadiness::Ready);
                let ready: Vec<String> = ready.map(|node| node.node.info.name.to_string()).collect();
                if !ready.is_empty() && names.iter().all(|name| ready.contains(name)) {
                    return Ok(client);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
