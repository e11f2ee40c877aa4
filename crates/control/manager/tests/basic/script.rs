//! The commands of the scripts.
//!
//! ```text
//! servers 3 [snapshots 5]   starts a new cluster with a snapshot after every 5 entries; the default is one server
//!                           without snapshots
//! servers 3 stored previous the same with a state of that level; the default is the newest
//! servers 1 notes 5s        delays plans that only record progress by 5 s; the default is no delay
//! hello n1 [memory=512Mi] [images=hello:1,web:2] [subnet=10.1.0.0/24] [level=older] [name=n2] [address=10.0.0.9]
//!       [arch=arm64]        an agent opens a session with the leader
//! introduce n1 [name=n2]    an agent asks for a subnet
//! bye n1                    the connection of an agent ends
//! n1 beats 7                an agent sends heartbeat 7, which is answered after the next tick
//! n1 goes by 3              a node has applied version 3 of the directory; its session stops confirming by itself
//! n1 hangs                  an agent falls silent, and its session stays open
//! n1 sees web.1@1 ready     an agent reports a replica as ready, prepared, refused (the node cannot prepare it),
//!                           failed, completed or removed
//! n1 promotes db.1@1 | n1 demotes db.1@1              an agent reports the role of a replica
//! n1 gets 500 from web.1@1  an agent reports the answer to a trial request
//! n1 measures web.1@1 40    an agent reports that the containers of a replica have written 40 MiB
//! session 1 sees web.1@1 failed | session 1 ends      late events of a session
//! n1 has hello:2            an agent reports its complete list of images
//! cordon #1 n1 | uncordon #1 n1 | drain #1 n1 [60s] | label #1 n1 disk=ssd zone- | rm #1 n1 [by force]
//! n1 forgets                an agent loses its replicas, as with an empty disk
//! exit n1 web.1@1 1         a container exits with code 1 and is restarted
//! exit n1 web.1@1 137 killed    it exits in a stop; also `stopped`, and `deaf` for a kill after an ignored signal
//! obey                      all agents carry out their assignments and report, until nothing more changes
//! apply #1 web replicas=2 ready=10s image=hello say=x port=80 memory=64Mi expects=5 bytes=900 level=next
//!       partition=stop use=config:app:mode [+ db ...]
//! apply #1 config:app mode=fast + secret:db pass=1    sets the values of configs and secrets, also beside services;
//!                           `merge` keeps the others, `keep` keeps all
//! apply #1 web from=db,api | apply #1 namespace:default from=nobody    sets who may connect
//! apply #1 web mode=global one-per=node with=db apart=cache reserved=db spread=zone rebalance=true unavailable=1
//! apply #1 db volume=data shared=files size=4096 drain=move    mounts an own and a shared volume with a size
//! apply #1 db volume=data failover=60s | apply #1 namespace:default failover=60s
//! apply #1 db folder=/srv/db[:ro,plain,unpinned]    mounts a folder of n1
//! apply #1 db image-volume=/data    keeps the files in this `VOLUME` path of the image
//! apply #1 backup job=change | job=request | job=minutely | apply #1 web pre-deploy=migrate
//! apply #1 web listen=80 route=a.test/api auth=staff | apply #1 namespace:default domain=a.test | apply #1 web in=shop
//! apply #1 web route=a.test deny=192.0.2.0/24    adds a closed rule for the host of the last route
//! proxy #1 8080 [role=edge] sets the HTTP port of the proxies, and the label of their nodes
//! instruct #1 web stop      also start, restart, kill and pause
//! maintenance #1 web on     begins or ends the maintenance mode
//! n1 drains [10.1.0.2]      an agent reports the replicas to which its proxy still has requests
//! apply #1 web scale=2-10[:requests|:cpu|:measure] sleep=60s    each replica is to get 10 of the signal's unit
//! load web n1=30 web.1@1=- for 5s    each second, the proxy of n1 reports 30 requests, and a replica a failure
//! n1 lets web.1@1 sleep     also wake; `serve` and `work` report a ready replica with and without a port
//! run #1 backup | rebalance #1 [dry] [volumes]
//! quiet                     discards the output so far
//! dry-run #1 web ... | delete #1 web config:app | scale #1 web 3 | undo #1 web [1] | restart #1 web | read #1
//! forge vote 1000 9 1 | forge heartbeat 1000 9 1      forged messages of term 1000 from server 9 to server 1
//! join 4                    starts server 4 with an empty disk
//! member #1 add 4 voter | member #1 set 3 removed | lead #1 [3]
//! announce #1 4 4:9         server 4 announces its address 4:9
//! install 4 previous        replaces the program of server 4; the levels are older, previous, newest and next
//! members                   prints the Raft configuration, and the reasons why members wait
//! disk 1 slow | disk 1 ok | sync 1 | snapshot 1 slow | snapshot 1 ok
//! crash 1 [keeping 2] | start 1 | cut 1 | heal
//! clock 2 1h | clock n1 -1h sets how far a clock is ahead; for an agent, before its hello
//! wall 2 1h                 sets how far the wall clock of a host is ahead; its server's steady clock stays the same
//! time                      prints the difference between the cluster's time and the true time
//! tick [10] | advance 30s | freeze 30s                freeze: no server runs meanwhile
//! views on | directory on   prints published views, or directory updates
//! problems                  discards the output so far, and prints the problems that the leader finds
//! n1 restarts web.1@1 [oom] an agent reports that the container has ended and runs again
//! n1 loses web.1@1          an agent reports that a process was OOM killed, and its container still runs
//! n1 uses [disk=100] [volumes=100] [full] [obstacle] [overdue] [broken[-own|-volumes]]    an agent reports its free space in
//!                           MiB, that its volumes are at their limits, a firewall, an overdue certificate, or a failed disk
//! show                      prints the last published view of the leader
//! name hello:latest         prints whether a new leader would resolve this image name in the same way
//! ```
//!
//! `A && B` passes two events to one step. `at 2: A` sends an event to server 2 instead of the leader.

use std::collections::{BTreeMap, BTreeSet};

use manager::{
    Event, MemberRequest, NodeRequest, ReadId, RebalanceRequest, Report, Request, RequestId, RunRequest,
    SessionId, Volumes,
};
use model::{
    Bytes, Declaration, FeatureLevel, MemberId, MemberPart, Millis, Name, NamespaceDeclaration, NodeId,
    NodeImage, RevisionNumber, RunCause, ServiceDeclaration, ValueSetDeclaration,
};

use crate::{
    agent::{Agent, ReplicaEvent, digest},
    cluster::Cluster,
    codec,
    forged::{self, Kind},
    print::shown,
    spec::{declaration, key, rules, set, value_ref},
};

/// More entries than any script writes.
const SNAPSHOTS_NEVER: u64 = 1_000_000;

pub(crate) struct Script {
    pub(crate) cluster: Cluster,
}

impl Script {
    pub(crate) fn new() -> Script {
        let mut cluster = Cluster::new(1, SNAPSHOTS_NEVER, Millis::ZERO);
        cluster.settle();
        cluster.printer.take();
        Script { cluster }
    }

    pub(crate) fn line(&mut self, line: &str, place: &str) {
        let (at, line) = match line.strip_prefix("at ").and_then(|rest| rest.split_once(": ")) {
            Some((at, line)) => (at.parse().unwrap(), line),
            None => (self.cluster.leader().unwrap_or(1), line),
        };
        if let ["load", service, loads @ .., "for", span] = &Vec::from_iter(line.split_whitespace())[..] {
            for _ in 0..Millis::parse(span).unwrap().0 / 1_000 {
                let events = Vec::from_iter(loads.iter().map(|load| self.load(service, load)));
                self.cluster.deliver(at, events);
                self.line("tick 10", place);
            }
            return;
        }
        let parts: Vec<&str> = line.split(" && ").collect();
        let mut events = Vec::new();
        for part in &parts {
            let words: Vec<&str> = part.split_whitespace().collect();
            match self.event(at, &words) {
                Some(event) => events.push(event),
                None if parts.len() == 1 && self.run_in_cluster(&words).is_some() => return,
                None => panic!("{place}: {part:?} is not a command here"),
            }
        }
        self.cluster.deliver(at, events);
        self.cluster.settle();
    }

    /// Returns the event for a command that a server receives; `None` for other commands.
    fn event(&mut self, at: u64, words: &[&str]) -> Option<Event> {
        Some(match words {
            ["hello", node, fields @ ..] => {
                let node = node_id(node);
                let agent = self.cluster.agents.entry(node).or_insert_with(|| Agent::new(node));
                fields.iter().for_each(|field| set_agent(agent, field));
                self.cluster.open_session(node, at)
            }
            ["introduce", node, fields @ ..] => {
                let node = node_id(node);
                let agent = self.cluster.agents.entry(node).or_insert_with(|| Agent::new(node));
                fields.iter().for_each(|field| set_agent(agent, field));
                self.cluster.introduce(node)
            }
            [node, "goes", "by", version] => {
                let (_, session) = self.agent(node).session.unwrap();
                self.cluster.confirmed_by_script.insert(session);
                // Scripts count the versions from the start of the term.
                let version = (self.cluster.term() << 32) + version.parse::<u64>().unwrap();
                Event::SessionDirectoryApplied { session, version }
            }
            [node, "drains", addresses @ ..] => {
                let (_, session) = self.agent(node).session.unwrap();
                let draining = addresses.iter().map(|address| address.parse().unwrap()).collect();
                Event::SessionProxy { session, report: model::ProxyReport { draining, ..Default::default() } }
            }
            [node, "counts", service, counts @ ..] => {
                let (_, session) = self.agent(node).session.unwrap();
                Event::SessionProxy { session, report: crate::stages::report(service, counts) }
            }
            [node, "fails", service, route, samples] => {
                let (_, session) = self.agent(node).session.unwrap();
                let sample = model::RouteSample {
                    service: key(service),
                    route: (*route).to_owned(),
                    failed_percent: 100,
                    outliers: Vec::new(),
                    rise: None,
                };
                let routes = vec![sample; samples.parse().unwrap()];
                let report = model::ProxyReport { routes, ..Default::default() };
                Event::SessionProxy { session, report }
            }
            ["bye", node] => {
                let (_, session) = self.agent(node).session.take().unwrap();
                Event::SessionClosed { session }
            }
            ["session", number, "ends"] => {
                Event::SessionClosed { session: SessionId(number.parse().unwrap()) }
            }
            ["session", number, "sees", label, event] => {
                let id = self.cluster.printer.find(label).unwrap();
                let mut agent = Agent::new(NodeId(0));
                let now = self.cluster.now;
                let observed = vec![agent.apply_event(id, replica_event(event), now)];
                let report = Report { observed, sent_at: Some(now), ..Report::default() };
                Event::SessionReport { session: SessionId(number.parse().unwrap()), report }
            }
            [node, "beats", number] => {
                let (_, session) = self.agent(node).session.unwrap();
                Event::SessionHeartbeat { session, number: number.parse().unwrap(), usage: None }
            }
            [node, "sees", label, event] => {
                let now = self.agent_clock(node);
                let id = self.cluster.printer.find(label).unwrap();
                let agent = self.agent(node);
                let observed = vec![agent.apply_event(id, replica_event(event), now)];
                self.report(node, Report { observed, ..Report::default() })
            }
            [node, change @ ("promotes" | "demotes"), label] => {
                let (id, now) = (self.cluster.printer.find(label).unwrap(), self.agent_clock(node));
                let seen = self.agent(node).seen.get_mut(&id).unwrap();
                (seen.is_primary, seen.timeline.promoted) = (*change == "promotes", Some(now));
                let observed = vec![seen.clone()];
                self.report(node, Report { observed, ..Report::default() })
            }
            [node, "lets", label, change] => {
                let id = self.cluster.printer.find(label).unwrap();
                let seen = self.agent(node).seen.get_mut(&id).unwrap();
                match *change {
                    "sleep" => seen.sleep = model::Sleep::Asleep,
                    "wake" => seen.sleep = model::Sleep::Waking,
                    _ => (seen.sleep, seen.listens) = (model::Sleep::Awake, *change == "serve"),
                }
                let observed = vec![seen.clone()];
                self.report(node, Report { observed, ..Report::default() })
            }
            [node, "gets", status, "from", label] => {
                let (_, session) = self.agent(node).session.unwrap();
                let replica = self.cluster.printer.find(label).unwrap();
                Event::SessionTrial {
                    session,
                    answer: model::TrialAnswer { replica, status: status.parse().ok() },
                }
            }
            [node, "measures", label, mebibytes] => {
                let id = self.cluster.printer.find(label).unwrap();
                let observed = vec![self.agent(node).measures(id, mebibytes.parse().unwrap())];
                self.report(node, Report { observed, ..Report::default() })
            }
            [node, "restarts", label, cause @ ..] => {
                let (id, now) = (self.cluster.printer.find(label).unwrap(), self.agent_clock(node));
                let cause = match cause {
                    ["oom"] => model::ExitCause::OutOfMemory { limit: Bytes(1 << 20), peak: Bytes(1 << 20) },
                    _ => model::ExitCause::Code(1),
                };
                let observed = vec![self.agent(node).restarts(id, cause, now)];
                self.report(node, Report { observed, ..Report::default() })
            }
            [node, "loses", label] => {
                let id = self.cluster.printer.find(label).unwrap();
                let observed = vec![self.agent(node).loses_process(id)];
                self.report(node, Report { observed, ..Report::default() })
            }
            [node, "uses", facts @ ..] => self.agent(node).uses(facts),
            [node, "has", images] => {
                let images = read_images(images);
                self.agent(node).images.clone_from(&images);
                self.report(node, Report { images: Some(images), ..Report::default() })
            }
            ["exit", node, label, code, how @ ..] => {
                let stop = how.first().map(|how| model::Stop {
                    took: Millis::from_secs(10),
                    killed: *how != "stopped",
                    ignored_signal: *how == "deaf",
                    is_unattended: false,
                });
                let id = self.cluster.printer.find(label).unwrap();
                let now = self.agent_clock(node);
                let exits =
                    self.agent(node).exits(id, code.parse().unwrap(), stop, now).into_iter().collect();
                self.report(node, Report { exits, ..Report::default() })
            }
            ["read", number] => self.cluster.read(at, ReadId(numbered(number))),
            ["member", number, verb, id, part] => {
                let (id, part) = (MemberId(id.parse().unwrap()), member_part(part));
                let request = match *verb {
                    "add" => MemberRequest::Add {
                        id,
                        name: server_name(id),
                        address: format!("{id}:1"),
                        part,
                        level: self.cluster.level_of(id),
                    },
                    _ => MemberRequest::SetPart { member: id, part },
                };
                Event::Members { id: RequestId(numbered(number)), request }
            }
            ["announce", number, id, address] => {
                let id = MemberId(id.parse().unwrap());
                let (name, address) = (server_name(id), (*address).to_owned());
                let request = MemberRequest::Announce {
                    id,
                    name,
                    address,
                    level: self.cluster.level_of(id),
                    other_addresses: Default::default(),
                };
                Event::Members { id: RequestId(numbered(number)), request }
            }
            ["forge", kind, term, from, to] => {
                let kind = match *kind {
                    "vote" => Kind::RequestVote,
                    "heartbeat" => Kind::Heartbeat,
                    _ => return None,
                };
                assert_eq!(at.to_string(), *to, "`at {to}: forge ...`");
                let message = forged::message(from.parse().unwrap(), at, kind, term.parse().unwrap());
                Event::Peer { message, level: Some(FeatureLevel(1_000)) }
            }
            ["lead", number, to @ ..] => {
                let to = to.first().map(|id| MemberId(id.parse().unwrap()));
                Event::Members { id: RequestId(numbered(number)), request: MemberRequest::Transfer { to } }
            }
            [verb, number, rest @ ..] if number.starts_with('#') => {
                let request = crate::routes::request(verb, rest)
                    .or_else(|| crate::stages::request(verb, rest))
                    .or_else(|| crate::releases::request(verb, rest))
                    .or_else(|| self::request(verb, rest))?;
                self.cluster.request(at, RequestId(numbered(number)), request)
            }
            _ => return None,
        })
    }

    /// Runs a command that concerns the simulated cluster; `None` if there is no such command.
    fn run_in_cluster(&mut self, words: &[&str]) -> Option<()> {
        let cluster = &mut self.cluster;
        match words {
            ["servers", count] => {
                *cluster = Cluster::new(count.parse().ok()?, SNAPSHOTS_NEVER, Millis::ZERO);
            }
            ["servers", count, "snapshots", every] => {
                *cluster = Cluster::new(count.parse().ok()?, every.parse().ok()?, Millis::ZERO);
            }
            ["servers", count, "notes", span] => {
                let span = Millis::from_secs(span.strip_suffix('s')?.parse().ok()?);
                *cluster = Cluster::new(count.parse().ok()?, SNAPSHOTS_NEVER, span);
            }
            ["join", id] => cluster.join(id.parse().ok()?),
            ["servers", count, "stored", level] => {
                *cluster = Cluster::at_level(
                    codec::level(level),
                    count.parse().ok()?,
                    SNAPSHOTS_NEVER,
                    Millis::ZERO,
                );
            }
            ["install", id, level] => cluster.install(id.parse().ok()?, codec::level(level)),
            ["problems"] => cluster.show_problems(),
            ["members"] => cluster.show_members(),
            ["quiet"] => drop(cluster.printer.take()),
            ["obey"] => cluster.obey(),
            ["disk", id, speed] => cluster.members.get_mut(&id.parse().ok()?)?.is_slow = *speed == "slow",
            [node, "hangs"] => cluster.agents.get_mut(&node_id(node))?.hangs = true,
            [node, "forgets"] => cluster.agents.get_mut(&node_id(node))?.seen.clear(),
            ["snapshot", id, speed] => {
                cluster.members.get_mut(&id.parse().ok()?)?.snapshots_slowly = *speed == "slow";
            }
            ["sync", id] => cluster.sync(id.parse().ok()?),
            ["crash", id] => cluster.crash(id.parse().ok()?, 0),
            ["crash", id, "keeping", kept] => cluster.crash(id.parse().ok()?, kept.parse().ok()?),
            ["start", id] => cluster.start(id.parse().ok()?),
            ["cut", id] => drop(cluster.cut.insert(id.parse().ok()?)),
            ["heal"] => cluster.cut.clear(),
            ["tick"] => cluster.tick(),
            ["tick", count] => (0..count.parse().ok()?).for_each(|_: u32| cluster.tick()),
            ["advance", span] => cluster.advance(Millis::from_secs(span.strip_suffix('s')?.parse().ok()?)),
            ["wall", server, ahead] => drop(cluster.walls.insert(server.parse().ok()?, hours(ahead)?)),
            ["clock", host, ahead] => {
                let ahead_ms = hours(ahead)?;
                match host.parse() {
                    Ok(server) => drop(cluster.clocks.insert(server, ahead_ms)),
                    Err(_) => {
                        let node = node_id(host);
                        cluster.agents.entry(node).or_insert_with(|| Agent::new(node)).ahead_ms = ahead_ms;
                    }
                }
            }
            ["freeze", span] => {
                cluster.advance_at_once(Millis::from_secs(span.strip_suffix('s')?.parse().ok()?));
            }
            ["views", switch] => cluster.printer.shows_views = *switch == "on",
            ["directory", switch] => cluster.printer.shows_directory = *switch == "on",
            ["releases"] => {
                let view = cluster.checks.view(cluster.leader()?)?;
                let releases = view.state.releases().map(|release| crate::releases::described(release));
                cluster.printer.take();
                releases.chain([shown(view)]).for_each(|line| cluster.printer.say(line));
            }
            ["verdicts"] => {
                let (view, now) = (cluster.checks.view(cluster.leader()?)?, cluster.now);
                cluster.printer.take();
                for service in view.state.services() {
                    let judgement = view.judge(now).service(service, view.counts(&service.key, now));
                    cluster.printer.say(format!("{}: {judgement:?}", service.key));
                }
            }
            ["taken-back"] => {
                let state = &cluster.checks.view(cluster.leader()?)?.state;
                let lines =
                    Vec::from_iter(problems::taken_back(state, cluster.now).map(crate::releases::described));
                cluster.printer.take();
                cluster.printer.say(format!("{lines:?}"));
            }
            ["history"] => {
                let lines = crate::releases::history(&cluster.checks.view(cluster.leader()?)?.state);
                cluster.printer.take();
                lines.into_iter().for_each(|line| cluster.printer.say(line));
            }
            ["show"] => {
                let leader = cluster.leader()?;
                let line = format!("{leader}: {}", shown(cluster.checks.view(leader)?));
                cluster.printer.say(line);
            }
            ["name", name] => {
                let leader = cluster.leader()?;
                let is_replicated = cluster.checks.view(leader)?.is_image_name_replicated(name);
                let line = if is_replicated { "is replicated" } else { "is not replicated yet" };
                cluster.printer.say(format!("{leader}: {name} {line}"));
            }
            ["time"] => {
                let leader = cluster.leader()?;
                let line = format!("{leader}: the time is {}", cluster.deviation(leader)?);
                cluster.printer.say(line);
            }
            _ => return None,
        }
        self.cluster.settle();
        Some(())
    }

    /// Reads `n1=30`, or `web.1@1=30` for a replica on n1.
    fn load(&mut self, service: &str, text: &str) -> Event {
        let (source, amount) = text.split_once('=').unwrap();
        let replica = source.contains('@').then(|| self.cluster.printer.find(source).unwrap());
        let (_, session) = self.agent(if replica.is_some() { "n1" } else { source }).session.unwrap();
        let thousandths =
            amount.parse::<u64>().map(|it| it * 1_000).map_err(|_| "`measure` fails".to_owned());
        Event::SessionLoad { session, load: model::Load { service: key(service), replica, thousandths } }
    }

    fn agent(&mut self, node: &str) -> &mut Agent {
        self.cluster.agents.get_mut(&node_id(node)).unwrap()
    }

    fn agent_clock(&self, node: &str) -> model::Timestamp {
        self.cluster.agents[&node_id(node)].clock(self.cluster.now)
    }

    fn report(&mut self, node: &str, report: Report) -> Event {
        let (_, session) = self.agent(node).session.unwrap();
        let report = Report { sent_at: Some(self.agent_clock(node)), ..report };
        Event::SessionReport { session, report }
    }
}

fn request(verb: &str, words: &[&str]) -> Option<Request> {
    Some(match (verb, words) {
        ("apply" | "dry-run", declared) => {
            let declarations = declared.split(|word| *word == "+").map(read_object).collect();
            Request::Apply { declarations, dry_run: verb == "dry-run" }
        }
        ("delete", names) => {
            Request::Delete { objects: names.iter().map(|name| read_object(&[name]).key()).collect() }
        }
        ("scale", [service, replicas]) => {
            Request::Scale { service: key(service), replicas: replicas.parse().ok()? }
        }
        ("undo", [service]) => {
            Request::Undo { service: key(service), to: None, downgrades: Default::default() }
        }
        ("downgrade", [service]) => Request::Undo {
            service: key(service),
            to: None,
            downgrades: model::Downgrades::of(&key(service)),
        },
        ("undo", [service, to]) => Request::Undo {
            service: key(service),
            to: Some(RevisionNumber(to.parse().ok()?)),
            downgrades: Default::default(),
        },
        ("restart", [service]) => Request::Restart { service: key(service) },
        ("pause", [service]) => Request::Pause { service: key(service) },
        ("run", [job]) => Request::Run {
            service: key(job),
            request: RunRequest::Start { cause: RunCause::Request { key: 1 } },
        },
        ("rebalance", options) => Request::Rebalance(RebalanceRequest {
            namespace: key("x").namespace,
            services: Vec::new(),
            dry_run: options.contains(&"dry"),
            volumes: if options.contains(&"volumes") { Volumes::Move } else { Volumes::Stay },
        }),
        (_, [node, rest @ ..]) => Request::Node { node: node_id(node), request: node_request(verb, rest)? },
        _ => return None,
    })
}

fn hours(text: &str) -> Option<i64> {
    let hours: i64 = text.strip_suffix('h')?.parse().ok()?;
    Some(hours * 3_600_000)
}

fn node_request(verb: &str, words: &[&str]) -> Option<NodeRequest> {
    Some(match verb {
        "cordon" => NodeRequest::Cordon { reason: None },
        "uncordon" => NodeRequest::Uncordon,
        "drain" => {
            let within = match words {
                [] | ["volumes"] => None,
                [span] => Some(Millis::from_secs(span.strip_suffix('s')?.parse().ok()?)),
                _ => return None,
            };
            NodeRequest::Drain { within, reason: None, moves_volumes: words == ["volumes"] }
        }
        "rm" => NodeRequest::Remove { force: words == ["by", "force"] },
        "label" => {
            let (mut set, mut unset) = (BTreeMap::new(), BTreeSet::new());
            for word in words {
                match word.split_once('=') {
                    Some((key, value)) => drop(set.insert(key.to_owned(), value.to_owned())),
                    None => drop(unset.insert(word.strip_suffix('-')?.to_owned())),
                }
            }
            NodeRequest::Label { set, unset }
        }
        _ => return None,
    })
}

pub(crate) fn read_object(words: &[&str]) -> Declaration {
    match words[0] {
        name if name.starts_with(NAMESPACE) => Declaration::Namespace(read_namespace(words)),
        name if name.contains(':') => Declaration::ValueSet(read_value_set(words)),
        _ => Declaration::Service(read_declaration(words)),
    }
}

fn read_declaration(words: &[&str]) -> ServiceDeclaration {
    let mut declared = declaration(words[0]);
    for field in &words[1..] {
        set(&mut declared, field).unwrap_or_else(|| panic!("{field:?} is not a field of a service"));
    }
    declared
}

const NAMESPACE: &str = "namespace:";

fn read_namespace_name(text: &str) -> Name {
    Name::new(text.strip_prefix(NAMESPACE).unwrap()).unwrap()
}

fn read_namespace(words: &[&str]) -> NamespaceDeclaration {
    let from = words[1..].iter().find_map(|word| word.strip_prefix("from="));
    let failover = words.iter().find_map(|word| crate::spec::failover(word.strip_prefix("failover=")?));
    let defaults = model::DefaultResources { failover, ..Default::default() };
    let previews = words.contains(&"previews").then_some(model::Previews {
        max: 9,
        delete_after: None,
        variables: None,
        sleep_after: words.contains(&"sleep").then_some(Millis::from_secs(60)),
    });
    NamespaceDeclaration {
        name: read_namespace_name(words[0]),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        allow_from: from.map(rules),
        allowance: model::Allowance { defaults, previews, ..Default::default() },
        domains: words.iter().find_map(|word| Some(vec![word.strip_prefix("domain=")?.parse().unwrap()])),
    }
}

pub(crate) fn read_value_set(words: &[&str]) -> ValueSetDeclaration {
    let values = words[1..].iter().filter_map(|word| word.split_once('='));
    let values = values.map(|(key, value)| (key.to_owned(), value.into())).collect();
    ValueSetDeclaration {
        key: value_ref(words[0]).set(&key("x").namespace),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        values: (!words.contains(&"keep")).then_some(values),
        merge: words.contains(&"merge"),
    }
}

fn set_agent(agent: &mut Agent, field: &str) {
    match field.split_once('=') {
        Some(("memory", amount)) => {
            agent.memory = Bytes(amount.strip_suffix("Mi").unwrap().parse::<u64>().unwrap() << 20);
        }
        Some(("name", name)) => agent.name = name.parse().unwrap(),
        Some(("address", address)) => agent.address = address.parse().unwrap(),
        Some(("subnet", subnet)) => agent.subnet = Some(subnet.parse().unwrap()),
        Some(("level", level)) => agent.level = codec::level(level),
        Some(("arch", arch)) => agent.platform = model::Platform::linux(arch).unwrap(),
        Some(("images", images)) => agent.images = read_images(images),
        _ => panic!("{field:?} is not a field of an agent"),
    }
}

/// Parses `hello:1,web:2`: image names, with numbers that stand for digests. `web:2/9` was selected from index 9.
fn read_images(text: &str) -> Vec<NodeImage> {
    let one = |image: &str| {
        let (name, numbers) = image.split_once(':').unwrap();
        let mut indexes: Vec<_> = numbers.split('/').map(|number| digest(number.parse().unwrap())).collect();
        let named = NodeImage::named(format!("{name}:latest"), indexes.remove(0));
        let nameless: Vec<_> = indexes.iter().map(|index| NodeImage::named("", index.clone())).collect();
        nameless.into_iter().chain([NodeImage { indexes, ..named }])
    };
    text.split(',').flat_map(one).collect()
}

fn replica_event(word: &str) -> ReplicaEvent {
    match word {
        "prepared" => ReplicaEvent::Prepared,
        "refused" => ReplicaEvent::Refused,
        "ready" => ReplicaEvent::Ready,
        "unready" => ReplicaEvent::Unready,
        "listening" => ReplicaEvent::Listening,
        "unhealthy" => ReplicaEvent::Unhealthy,
        "backing-off" => ReplicaEvent::BackingOff,
        "failed" => ReplicaEvent::Failed,
        "completed" => ReplicaEvent::Completed,
        "removed" => ReplicaEvent::Removed,
        _ => panic!("{word:?} is not an event of a replica"),
    }
}

fn node_id(node: &str) -> NodeId {
    NodeId(node[1..].parse().unwrap())
}

fn numbered(word: &str) -> u64 {
    word[1..].parse().unwrap()
}

fn member_part(word: &str) -> MemberPart {
    match word {
        "voter" => MemberPart::Voter,
        "learner" => MemberPart::Learner,
        "removed" => MemberPart::Removed,
        _ => panic!("{word:?} is not a part of a member"),
    }
}

fn server_name(id: MemberId) -> Name {
    Name::new(&format!("s{}", id.0)).unwrap()
}
