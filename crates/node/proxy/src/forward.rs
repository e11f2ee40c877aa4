//! The attempts to get a response from a replica: choosing one, waiting for one, and retrying.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use hyper::{
    Method, Response, StatusCode, Version,
    header::{CONNECTION, HeaderValue, SET_COOKIE, UPGRADE},
    http::{request::Parts, response},
};
use model::{BackendProtocol, RevisionNumber};
use tokio::time::{Instant, timeout_at};

use crate::{
    Shared,
    alarm::duration,
    backend::Lease,
    compress::Encoder,
    core::{
        assets,
        choice::{LOT_COOKIE, Lot, Score, choose, drawn, sticky_cookie, sticky_tokens},
        encoding::{Coding, add_vary, is_compressible},
        forwarding::{Origin, REQUEST_ID, clean_response},
        head::{is_event_stream, is_grpc_failure},
        pages::Refusal,
        retry::{Attempts, Failure, Next, Reuse},
    },
    counters::Verdict,
    download::{Relayed, Source},
    exchange::Exchange,
    limits::MAX_ENCODERS,
    replicas::Purpose,
    starts,
    table::{Entry, Target},
    upload::Upload,
    worker::Counted,
};

/// The limit for opening a connection while another replica could take the request. A lost host does not refuse.
const SHORT_CONNECT: Duration = Duration::from_millis(500);
/// The limit for the last replica. It covers three repetitions of the first packet.
const LONG_CONNECT: Duration = Duration::from_secs(8);

/// The running requests by which other replicas must be busier, so that a page goes to one that is about to leave.
const LEAVING_LOAD: u32 = 4;

/// A request in the form in which a replica gets it.
pub(crate) struct Outgoing {
    pub head: Parts,
    pub upload: Upload,
    pub entry: Arc<Entry>,
    pub origin: Origin,
    /// The protocol to which the client wants to switch.
    pub upgrade: Option<HeaderValue>,
    pub lot: Lot,
    pub search: AssetSearch,
}

/// The search for an asset at another revision. It happens at most once for each request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AssetSearch {
    NotBegun,
    /// This revision has answered that it lacks the asset.
    Avoids(RevisionNumber),
    GivenUp,
}

impl AssetSearch {
    fn is_running(self) -> bool {
        matches!(self, AssetSearch::Avoids(_))
    }
}

pub(crate) async fn forward(
    exchange: &mut Exchange,
    request: &mut Outgoing,
) -> Result<Response<Source>, Refusal> {
    let worker = exchange.client.worker.clone();
    let (mut attempts, mut tried, mut now) =
        (Attempts::new(&request.head.method), Vec::new(), exchange.started);
    // Whether a replica in `tried` is still starting, and whether the request has met a wake.
    let (mut awaits_start, mut has_met_wake) = (false, false);
    loop {
        if let Some(text) = request.entry.maintenance(request.origin.client) {
            exchange.set_target(None);
            return Err(Refusal::Maintenance(text.to_owned()));
        }
        let Some(target) = request.choose(&tried, now).cloned() else {
            if request.search.is_running() {
                request.search = AssetSearch::GivenUp;
                continue;
            } else if std::mem::take(&mut awaits_start) {
                exchange.set_target(None);
                Box::pin(starts::pause(&worker.shared, &request.entry, exchange.started)).await;
                tried.clear();
                request.entry =
                    worker.shared.table.load().successor(&request.entry).ok_or(Refusal::NoRoute)?;
                now = Instant::now();
                continue;
            } else if !request.entry.listed.holds {
                return Err(if tried.is_empty() { Refusal::NoReplica } else { Refusal::BadGateway });
            }
            exchange.set_target(None);
            request.entry = Box::pin(hold(&worker.shared, &request.entry, exchange.started)).await?;
            now = Instant::now();
            continue;
        };
        if let Some(claim) = target.replica.claim(Purpose::Request) {
            exchange.set_target(Some(target.clone()));
            exchange.attempt = Some((request.upload.clone(), now));
            let mut lease = Lease::new(worker.clone(), target.clone(), claim);
            let reuse = attempts.reuse(request.upload.will_be_kept());
            let result = request.attempt(&mut lease, reuse, tried.len(), now).await;
            let is_broken = result.as_ref().map_or(true, |(head, _)| head.status.is_server_error());
            // The revision that lacks an asset has a better answer than a broken one.
            if is_broken && request.search.is_running() {
                request.search = AssetSearch::GivenUp;
                tried.push(target.replica.id);
                now = Instant::now();
                continue;
            }
            let is_starting = is_broken && request.shows_start(&target, &result, &mut has_met_wake, now);
            if is_starting && starts::may_wait(&worker.shared, &request.entry, exchange.started) {
                awaits_start = true;
                tried.push(target.replica.id);
                now = Instant::now();
                continue;
            }
            let failure = match result {
                Ok((head, at)) if request.may_be_elsewhere(&head, target.revision) => {
                    (request.search, now) = (AssetSearch::Avoids(target.revision), at);
                    continue;
                }
                Ok((head, at)) => {
                    // The 503 for a request that cannot be repeated does not end a wake.
                    if is_starting || !has_met_wake || head.status != StatusCode::SERVICE_UNAVAILABLE {
                        target.replica.start.note_answer(&request.entry.listed);
                    }
                    return relay(exchange, request, lease, head, at);
                }
                Err(failure) => failure,
            };
            let next = judge(exchange, request, &mut attempts, failure)?;
            if !matches!((failure, next), (Failure::MayBeWaking { .. }, Next::NewConnection)) {
                exchange.log_error(lease.explain(failure));
            }
            match next {
                Next::OtherReplica => tried.push(target.replica.id),
                Next::NewConnection => {}
                Next::GiveUp if failure == Failure::TimedOut => return Err(Refusal::TimedOut),
                Next::GiveUp => return Err(Refusal::BadGateway),
            }
        }
        request.entry = worker.shared.table.load().successor(&request.entry).ok_or(Refusal::NoRoute)?;
        now = Instant::now();
    }
}

impl Outgoing {
    /// Returns the replica of the sticky cookie if it works and is of the client's revision, or else the best one whose id
    /// is not in `tried`.
    pub fn choose(&self, tried: &[u64], now: Instant) -> Option<&Arc<Target>> {
        let score = |target: &Arc<Target>| {
            let is_usable = !tried.contains(&target.replica.id)
                && self.search != AssetSearch::Avoids(target.revision)
                && self.entry.opens(self.origin.client, Some(target.address.port()));
            let is_paused = target.replica.results.pause.lasts(now) && !self.entry.listed.keeps_outliers;
            let loses_assets = target.is_leaving && assets::is_page(&self.head);
            is_usable.then(|| Score {
                is_avoided: is_paused || target.replica.avoided.lasts(now),
                load: target.replica.load() + if loses_assets { LEAVING_LOAD } else { 0 },
            })
        };
        let works = |target: &&Arc<Target>| score(target).is_some_and(|score| !score.is_avoided);
        let groups = &self.entry.groups;
        let (_, own) = &groups[drawn(groups, self.lot.position)?];
        let sticky = self.sticky_tokens().find_map(|token| own.iter().find(|it| it.token == Some(token)));
        sticky
            .filter(works)
            .or_else(|| choose(groups, fastrand::u32(..1 << 24) * 100 + self.lot.position, score))
    }

    /// Whether the result of an attempt may only mean that its replica is still starting, and can safely be repeated.
    /// Once a request `has_met_wake`, answers at other paths do not end its wait.
    fn shows_start(
        &self,
        target: &Target,
        result: &Result<(response::Parts, Instant), Failure>,
        has_met_wake: &mut bool,
        now: Instant,
    ) -> bool {
        let start = &target.replica.start;
        *has_met_wake |= start.may_be_waking(&self.entry.listed, now);
        match result {
            Err(Failure::Refused) => *has_met_wake || start.may_open(target.address.port(), now),
            Ok((head, _)) if head.status == StatusCode::SERVICE_UNAVAILABLE => {
                *has_met_wake && self.head.method.is_idempotent() && self.upload.is_kept()
            }
            Ok(_) | Err(_) => false,
        }
    }

    /// Whether one revision lacks an asset that another serving one may have.
    fn may_be_elsewhere(&self, response: &response::Parts, asked: RevisionNumber) -> bool {
        self.search == AssetSearch::NotBegun
            && assets::is_missing(&self.head, response)
            && self.upload.length() == Some(0)
            && self.entry.targets().any(|target| target.revision != asked)
    }

    fn sticky_tokens(&self) -> impl Iterator<Item = u32> {
        self.entry.route.sticky_cookie.iter().flat_map(|name| sticky_tokens(&self.head.headers, name))
    }

    pub async fn attempt(
        &self,
        lease: &mut Lease,
        reuse: Reuse,
        tried: usize,
        mut now: Instant,
    ) -> Result<(response::Parts, Instant), Failure> {
        if !lease.reuse(self.head.version, reuse, now) {
            let limit = if self.entry.targets().count() > tried + 1 { SHORT_CONNECT } else { LONG_CONNECT };
            let connected = Box::pin(lease.connect(&self.entry.route, self.head.version, limit)).await;
            let may_sleep = self.entry.listed.sleep_after.is_some();
            if connected == Err(Failure::Unreachable) && may_sleep && now.elapsed() >= limit {
                return Err(Failure::MayBeWaking { waited: limit });
            }
            connected?;
            now = Instant::now();
        }
        let timeouts = &self.entry.route.timeouts;
        let deadline = || {
            let timeout = if self.upload.waits_for_client() { timeouts.idle } else { timeouts.response };
            self.upload.progress_since(now) + duration(timeout)
        };
        lease.send(&self.head, self.upload.begin_attempt(), deadline).await
    }
}

/// Decides how to go on after a failed attempt, and counts it against the revision unless the client caused it.
fn judge(
    exchange: &mut Exchange,
    request: &Outgoing,
    attempts: &mut Attempts,
    failure: Failure,
) -> Result<Next, Refusal> {
    let upload = &request.upload;
    if let Some(fault) = upload.fault() {
        return Err(fault);
    } else if upload.waits_for_client() && failure == Failure::TimedOut {
        return Err(Refusal::UploadTimedOut);
    }
    let next = attempts.after(failure, upload.is_kept());
    // Any client can call its request gRPC, and a replica that has left may have lost its host.
    let is_guessed =
        request.head.version == Version::HTTP_2 && request.entry.route.protocol == BackendProtocol::Auto;
    let has_left = exchange.target.as_ref().is_some_and(|target| target.replica.is_removed());
    let is_excused = is_guessed || has_left || upload.waits_for_client();
    exchange.verdict = (failure.blames_revision(next) && !is_excused).then_some(Verdict::Failed);
    exchange.settle();
    Ok(next)
}

/// Waits for the next configuration, and returns the route in it.
pub(crate) async fn hold(
    shared: &Shared,
    entry: &Arc<Entry>,
    started: Instant,
) -> Result<Arc<Entry>, Refusal> {
    if shared.held.load(Relaxed) >= shared.limits.held_requests {
        return Err(Refusal::NoReplica);
    }
    let _held = [&shared.held, &entry.held].map(Counted::new);
    let configured = pin!(shared.configured.notified());
    let successor = || shared.table.load().successor(entry).ok_or(Refusal::NoRoute);
    if Arc::ptr_eq(&successor()?, entry) {
        let deadline = started + duration(entry.route.timeouts.hold);
        timeout_at(deadline, configured).await.map_err(|_| Refusal::NoReplica)?;
    }
    successor()
}

/// Returns a replica's response in the form in which the client gets it.
fn relay(
    exchange: &mut Exchange,
    request: &Outgoing,
    mut lease: Lease,
    mut head: response::Parts,
    now: Instant,
) -> Result<Response<Source>, Refusal> {
    let route = &request.entry.route;
    head.version = Version::HTTP_11;
    let is_switch = head.status == StatusCode::SWITCHING_PROTOCOLS;
    let chosen = is_switch.then(|| head.headers.remove(UPGRADE)).flatten();
    clean_response(&mut head.headers);
    head.headers.entry(REQUEST_ID).or_insert_with(|| exchange.id.clone());
    request.entry.apply_headers(&mut head.headers);
    // An asset of another revision must not move the client there.
    let token = exchange.target.as_ref().and_then(|it| it.token).filter(|_| !request.search.is_running());
    let sticky =
        route.sticky_cookie.as_ref().zip(token.filter(|new| request.sticky_tokens().all(|it| it != *new)));
    let sticky = sticky.map(|(name, token)| sticky_cookie(name, token, &route.path));
    let lot = request.lot.is_new.then(|| sticky_cookie(LOT_COOKIE, request.lot.position, "/"));
    for cookie in sticky.into_iter().chain(lot) {
        if let Ok(cookie) =
            HeaderValue::try_from(cookie + if request.origin.is_secure { "; Secure" } else { "" })
        {
            head.headers.append(SET_COOKIE, cookie);
        }
    }
    let is_failure = head.status.is_server_error()
        || request.head.version == Version::HTTP_2 && is_grpc_failure(&head.headers);
    exchange.verdict = match is_failure {
        true if request.upload.waits_for_client() => None,
        true => Some(Verdict::Failed),
        false => Some(Verdict::Answered),
    };
    let source = if is_switch {
        let Some(((socket, unread), wanted)) = lease.into_upgraded().zip(request.upgrade.clone()) else {
            exchange.verdict = Some(Verdict::Failed);
            exchange.log_error("status 101 for a request without an upgrade".to_owned());
            return Err(Refusal::BadGateway);
        };
        head.headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        head.headers.insert(UPGRADE, chosen.unwrap_or(wanted));
        exchange.settle();
        Source::Upgraded(socket, unread)
    } else {
        // Clients can open only the stream of a GET again.
        if request.head.method == Method::GET && is_event_stream(&head.headers) {
            lease.claim = None;
            exchange.settle();
        }
        let encoder = route.compress.then(|| compress(exchange, request, &mut head, &lease)).flatten();
        Source::Replica(Relayed { lease, upload: request.upload.clone(), silent_since: None }, encoder)
    };
    exchange.answered(head.status.as_u16(), now);
    Ok(Response::from_parts(head, source))
}

/// Returns the encoder for a response that is worth it, and changes its headers.
fn compress(
    exchange: &Exchange,
    request: &Outgoing,
    head: &mut response::Parts,
    lease: &Lease,
) -> Option<Box<Encoder>> {
    if !is_compressible(head.status, &head.headers, lease.size_hint().exact()) {
        return None;
    }
    add_vary(&mut head.headers);
    let encoders = &exchange.client.worker.encoders;
    let coding = Coding::accepted(&request.head.headers)
        .filter(|_| !lease.is_end_stream() && encoders.load(Relaxed) < MAX_ENCODERS)?;
    Encoder::new(coding, Counted::new(encoders)).ok().inspect(|_| coding.mark(&mut head.headers))
}
