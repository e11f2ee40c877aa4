//! Authenticates users: root by the local socket, everyone else by an access token.
//!
//! Works below gRPC, before the server reads a message, so an unauthenticated request never gets further than this
//! module.
//!
//! Start reading at `State::authenticate`.

use std::{fmt, sync::Arc, time::Duration};

use model::{AccessToken, ClusterId, FeatureLevel, HostRole, MemberId, MemberPart};
use proto::{LEVEL_HEADER, SERVERS_HEADER, reason::refuse, v1::Reason};
use tokio::{
    sync::Semaphore,
    time::{sleep, timeout},
};
use tonic::{
    Status,
    body::Body,
    codegen::http::{self, HeaderMap, header::AUTHORIZATION},
};
use trust::{
    identity::Identity,
    token::access::{AccessError, AccessTokenText, authenticate},
};

use super::{
    caller::{Caller, CallerIdentity, ForwardedCaller},
    expiry::end_with_token,
    server_list,
};
use crate::{
    access::audit::AuditLog,
    clock,
    connections::{
        identity::{ConnectionIdentity, ConnectionInfo},
        middleware::{Inner, Middleware},
        unauthenticated::AuthenticationStatus,
    },
    event_loop::{EventLoopHandle, read_error},
};

/// The header with the required consistency of a read. It is no field of the messages, because `forwarding` needs it
/// and does not decode them.
pub(crate) const READ_HEADER: &str = "wharf-read";
/// Allows a stale read: the server answers from its own state.
pub(crate) const STALE: &str = "stale";
/// Requires the answer of the leader, for calls that any server could answer.
pub(crate) const LEADER: &str = "leader";

/// The most requests with an invalid token that wait for their rejection, and how long each waits. This limits the rate
/// at which tokens can be guessed.
const MAX_DELAYED_REJECTIONS: usize = 32;
const REJECTION_DELAY: Duration = Duration::from_millis(250);
/// The timeout of the linearizable read that looks for a token that this server does not know.
const LEADER_READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn requires_leader(headers: &HeaderMap) -> bool {
    headers.get(READ_HEADER).is_some_and(|value| value == LEADER)
}

pub(crate) fn allows_stale(headers: &HeaderMap) -> bool {
    headers.get(READ_HEADER).is_some_and(|value| value == STALE)
}

/// Middleware for the services that users call.
#[derive(Clone)]
pub(crate) struct Authenticator(Arc<State>);

struct State {
    event_loop: EventLoopHandle,
    cluster: ClusterId,
    /// `None` in a cluster of one host.
    own: Option<MemberId>,
    audit: AuditLog,
    delayed_rejections: Semaphore,
}

impl Authenticator {
    pub(crate) fn new(
        event_loop: EventLoopHandle,
        cluster: ClusterId,
        own: Option<MemberId>,
        audit: AuditLog,
    ) -> Authenticator {
        Authenticator(Arc::new(State {
            event_loop,
            cluster,
            own,
            audit,
            delayed_rejections: Semaphore::new(MAX_DELAYED_REJECTIONS),
        }))
    }
}

impl State {
    /// Returns the caller of a request. Removes forwarding headers that the connection has no right to send.
    async fn authenticate(
        &self,
        connection: Option<&ConnectionInfo>,
        headers: &mut HeaderMap,
    ) -> Result<Caller, Status> {
        let Some(connection) = connection else {
            return Err(Status::unauthenticated("the request came over no connection"));
        };
        match connection.identity {
            ConnectionIdentity::LocalRoot => {
                ForwardedCaller::remove_headers(headers);
                Ok(Caller { identity: CallerIdentity::Root(self.own), from: None })
            }
            ConnectionIdentity::Host(Identity { role: HostRole::Server, node, .. })
                if self.is_member(MemberId(node.0)) =>
            {
                match ForwardedCaller::from_headers(headers) {
                    Some(ForwardedCaller::Root) => {
                        Ok(Caller { identity: CallerIdentity::Root(Some(MemberId(node.0))), from: None })
                    }
                    Some(ForwardedCaller::Token { from }) => {
                        Ok(Caller { identity: CallerIdentity::Token(self.token(headers).await?), from })
                    }
                    None => Err(host_certificate_error()),
                }
            }
            // Agents, and servers that were removed but still have a certificate.
            ConnectionIdentity::Host(_) => Err(host_certificate_error()),
            ConnectionIdentity::Unauthenticated => {
                ForwardedCaller::remove_headers(headers);
                match self.token(headers).await {
                    Ok(token) => {
                        let admitted = connection
                            .authentication
                            .as_ref()
                            .map_or(Ok(()), AuthenticationStatus::set_authenticated);
                        admitted.map_err(|full| refuse(Reason::Overloaded, full.to_string()))?;
                        Ok(Caller { identity: CallerIdentity::Token(token), from: connection.from })
                    }
                    Err(status) => {
                        self.audit.unauthenticated(connection.from, &status);
                        Err(status)
                    }
                }
            }
        }
    }

    fn is_member(&self, id: MemberId) -> bool {
        let member = self.event_loop.local_view().state.member(id).cloned();
        member.is_some_and(|member| member.part != MemberPart::Removed)
    }

    /// Returns the token in the `Authorization` header. Delays the rejection of invalid tokens.
    async fn token(&self, headers: &mut HeaderMap) -> Result<Arc<AccessToken>, Status> {
        // Keeps the token out of debug output and out of HPACK tables, also when the request is forwarded.
        headers.get_mut(AUTHORIZATION).into_iter().for_each(|shown| shown.set_sensitive(true));
        let presented = self.presented(headers)?;
        if let Ok(found) = self.look_up(&presented) {
            return Ok(found);
        }
        let Ok(_permit) = self.delayed_rejections.try_acquire() else {
            let message = "too many requests have an invalid token; try again shortly";
            return Err(refuse(Reason::Overloaded, message));
        };
        // The token may be so new that this server does not have it yet. It is revoked only if the leader does not know it
        // either; without a leader, the caller should retry.
        let read = timeout(LEADER_READ_TIMEOUT, self.event_loop.read()).await;
        let read = read.unwrap_or_else(|_| Err(self.event_loop.no_leader().into()));
        let error = match self.look_up(&presented) {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        sleep(REJECTION_DELAY).await;
        match (error, read) {
            (AccessError::Unknown, Err(unread)) => Err(read_error(unread)),
            (error, _) => Err(Status::unauthenticated(error.to_string())),
        }
    }

    fn presented(&self, headers: &HeaderMap) -> Result<AccessTokenText, Status> {
        let shown = headers.get(AUTHORIZATION).ok_or_else(|| {
            Status::unauthenticated(
                "an access token is required: `wharf token create` creates one on the host of a server, and `wharf \
                 context add` stores it on your computer",
            )
        })?;
        let shown = shown.to_str().ok().and_then(|shown| shown.strip_prefix("Bearer "));
        let shown = shown
            .ok_or_else(|| Status::unauthenticated("the `Authorization` header must be `Bearer TOKEN`"))?;
        let read = AccessTokenText::parse(shown);
        let presented = read.map_err(|error| Status::unauthenticated(error.to_string()))?;
        let (theirs, ours) = (presented.token.cluster, self.cluster);
        if theirs != ours {
            let message =
                format!("the token is for cluster {theirs}, but this is cluster {ours}; use another context");
            return Err(Status::unauthenticated(message));
        }
        Ok(presented)
    }

    fn look_up(&self, presented: &AccessTokenText) -> Result<Arc<AccessToken>, AccessError> {
        let state = self.event_loop.local_view().state;
        let known = state.access_token(presented.id());
        authenticate(known.map(|known| &**known), presented, clock::wall())?;
        known.cloned().ok_or(AccessError::Unknown)
    }
}

/// Refuses programs before the previous release: they would silently remove the fields that they do not know. The calls
/// that servers make themselves state no level.
fn check_program_level(headers: &HeaderMap) -> Result<(), Status> {
    let stated = headers.get(LEVEL_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    if let Some(level) = stated.map(FeatureLevel)
        && level < FeatureLevel::PREVIOUS
    {
        return Err(Status::failed_precondition(format!(
            "this wharf has {level}, and the cluster needs at least {}; install the cluster's release here",
            FeatureLevel::PREVIOUS
        )));
    }
    Ok(())
}

fn host_certificate_error() -> Status {
    Status::unauthenticated(
        "a host's certificate cannot be used for users' requests; use an access token, or the socket of a \
         server as root",
    )
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticator").field("cluster", &self.0.cluster).finish_non_exhaustive()
    }
}

impl Middleware for Authenticator {
    async fn handle<S: Inner>(
        self,
        mut request: http::Request<Body>,
        inner: S,
    ) -> Result<http::Response<Body>, Status> {
        let connection = request.extensions().get::<ConnectionInfo>().cloned();
        let caller = self.0.authenticate(connection.as_ref(), request.headers_mut()).await;
        if caller.is_err() {
            self.0.audit.flush().await;
        }
        let caller = caller?;
        check_program_level(request.headers())?;
        let identity = caller.identity.clone();
        request.extensions_mut().insert(caller);
        let wants_servers = request.headers().contains_key(SERVERS_HEADER);
        let mut answer = inner.answer(request).await;
        self.0.audit.flush().await;
        if wants_servers && let Some(list) = server_list::header(&self.0.event_loop.local_view()) {
            answer.headers_mut().insert(SERVERS_HEADER, list);
        }
        Ok(match identity {
            CallerIdentity::Root(_) => answer,
            CallerIdentity::Token(token) => end_with_token(answer, self.0.event_loop.clone(), token),
        })
    }
}
