//! The dashboard of one user on the loopback interface, which acts with the credentials of the command line.
//!
//! Other users of the machine reach the port too, so a browser needs a secret key:
//!
//! - The printed address contains the key. The first response moves it into a cookie, and redirects.
//! - Browsers send cookies to all ports of a host. So the address has a random name below `localhost` (RFC 6761), at
//!   which no other program is visited. Browsers try `::1` for it as well, so that port is taken too.
//! - Arguments of processes are public. So a browser is started with a ticket instead of the key. The ticket works once,
//!   and only for a connection of the user that runs the browser.
//!
//! Start at [`Loopback::bind`], then at [`admit`].

use std::{
    io::{self, ErrorKind},
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use axum::{
    Extension, Router,
    extract::{Path, Request, State},
    http::{StatusCode, Uri, header::SET_COOKIE},
    middleware::{self, Next},
    response::{IntoResponse as _, Redirect, Response},
    routing::get,
};
use client::{Client, Error};
use maud::html;
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;

use super::{
    connections::{self, Ends, Limits},
    cookies,
    guards::{self, Site},
    servers::ServerDiscovery,
    socket_owner,
};
use crate::session::Session;

/// The parameter of the query that contains the key.
const KEY: &str = "wharf-key";
/// How many ports the kernel may choose until one is free for both IPv4 and IPv6.
const FREE_PORT_ATTEMPTS: usize = 8;

#[derive(Clone, Copy, Debug)]
pub enum Port {
    /// Fails if the port is in use. 0 lets the kernel choose.
    Exactly(u16),
    /// Takes any free port if this one is in use.
    Preferably(u16),
}

/// A dashboard that listens, but does not answer yet.
pub struct Loopback {
    listeners: Vec<TcpListener>,
    entrance: Arc<Entrance>,
}

struct Entrance {
    port: u16,
    host: String,
    /// Differs between runs, so that dashboards at `localhost` do not replace each other's cookie.
    cookie: String,
    key: String,
    /// The unused ticket, and the user who may use it.
    ticket: Mutex<Option<(String, u32)>>,
    session: Session,
    servers: ServerDiscovery,
}

impl Loopback {
    /// Checks the credentials of the client, and opens the port. `cluster` is the name that pages show.
    pub async fn bind(mut client: Client, cluster: String, port: Port) -> Result<Loopback, Error> {
        let caller = client::caller::get(&mut client).await?;
        client.learn_servers().await?;
        client.disconnect();
        let (port, listeners) = listen(port).await?;
        let entrance = Entrance {
            port,
            host: format!("wharf-{:.16}.localhost", random_word()?),
            cookie: format!("wharf-{:.8}", random_word()?),
            key: random_word()?,
            ticket: Mutex::default(),
            session: Session { client, caller, cluster, can_sign_out: false },
            servers: ServerDiscovery::default(),
        };
        Ok(Loopback { listeners, entrance: Arc::new(entrance) })
    }

    pub fn port(&self) -> u16 {
        self.entrance.port
    }

    /// Returns the address with the secret key. It works until the program ends.
    pub fn address(&self) -> String {
        self.entrance.address()
    }

    /// Returns an address that other users may see. It works once, for a browser of the user with this id.
    pub fn ticket_for(&self, user: u32) -> Result<String, Error> {
        let ticket = random_word()?;
        let address = format!("http://127.0.0.1:{}/open/{ticket}", self.port());
        *self.entrance.ticket.lock() = Some((ticket, user));
        Ok(address)
    }

    /// Serves the pages until the future is dropped.
    pub async fn serve(self) {
        self.serve_pages(crate::router(), Limits::USUAL).await;
    }

    pub(super) async fn serve_pages(self, pages: Router, limits: Limits) {
        let Loopback { listeners, entrance } = self;
        let open = Router::new().route("/open/{ticket}", get(redeem)).with_state(entrance.clone());
        let pages = pages.layer(middleware::from_fn_with_state(entrance.clone(), admit));
        let app = open.merge(crate::assets::router()).fallback_service(pages);
        // The usual names are for browsers that cannot resolve names below `localhost`.
        let hosts = [&entrance.host, "localhost", "127.0.0.1", "[::1]"].map(str::to_owned).into();
        let app = guards::guard(app, Site { scheme: "http", hosts, body_timeout: limits.body });
        connections::serve(listeners, app, limits, || entrance.session.client.disconnect()).await;
    }
}

impl std::fmt::Debug for Loopback {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loopback").field("port", &self.port()).finish_non_exhaustive()
    }
}

impl Entrance {
    fn address(&self) -> String {
        format!("http://{}:{}/?{KEY}={}", self.host, self.port, self.key)
    }
}

/// Lets requests with the key in their cookie pass, and exchanges a key in the query for the cookie.
async fn admit(State(entrance): State<Arc<Entrance>>, mut request: Request, next: Next) -> Response {
    if let Some((key, wanted)) = take_key(request.uri())
        && is_same(key, &entrance.key)
    {
        let cookie = format!("{}={key}; Path=/; HttpOnly; SameSite=Lax", entrance.cookie);
        return ([(SET_COOKIE, cookie)], Redirect::to(guards::within_site(&wanted))).into_response();
    }
    if !cookies::values(request.headers(), &entrance.cookie).any(|key| is_same(key, &entrance.key)) {
        return match guards::is_background(request.headers()) {
            true => StatusCode::UNAUTHORIZED.into_response(),
            false => locked(),
        };
    }
    entrance.servers.refresh(&entrance.session.client);
    request.extensions_mut().insert(entrance.session.clone());
    next.run(request).await
}

/// Redirects the browser that `wharf ui` has started to the address with the key.
async fn redeem(
    State(entrance): State<Arc<Entrance>>,
    Path(shown): Path<String>,
    Extension(ends): Extension<Ends>,
) -> Response {
    let unused = || entrance.ticket.lock();
    let Some((_, user)) = unused().clone().filter(|(ticket, _)| is_same(&shown, ticket)) else {
        return locked();
    };
    match socket_owner::of_client(ends).await == Some(user) && unused().take().is_some() {
        true => Redirect::to(&entrance.address()).into_response(),
        false => locked(),
    }
}

fn locked() -> Response {
    let content = html! {
        p { "Open the whole address that " code { "wharf ui" } " or " code { "wharf dev" } " has printed." }
        p { "It contains a secret key, which changes with each start. The browser has to accept cookies." }
    };
    guards::bare_page(StatusCode::UNAUTHORIZED, "This dashboard needs its key", content)
}

/// Returns the key in the query, and the address without it.
fn take_key(uri: &Uri) -> Option<(&str, String)> {
    let value = |pair| str::strip_prefix(pair, KEY)?.strip_prefix('=');
    let pairs = uri.query()?.split('&');
    let key = pairs.clone().find_map(value)?;
    let others = pairs.filter(|pair| value(pair).is_none()).collect::<Vec<_>>().join("&");
    Some((key, if others.is_empty() { uri.path().to_owned() } else { format!("{}?{others}", uri.path()) }))
}

/// Compares secrets in constant time.
fn is_same(shown: &str, secret: &str) -> bool {
    shown.as_bytes().ct_eq(secret.as_bytes()).into()
}

/// Returns 128 random bits as hexadecimal digits.
fn random_word() -> Result<String, Error> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|_| Error::new(trust::RandomError.to_string()))?;
    Ok(format!("{:032x}", u128::from_ne_bytes(random)))
}

async fn listen(port: Port) -> Result<(u16, Vec<TcpListener>), Error> {
    let (Port::Exactly(wanted) | Port::Preferably(wanted)) = port;
    let mut listening = listen_at(wanted).await;
    if matches!(port, Port::Preferably(_) | Port::Exactly(0)) {
        for _ in 0..FREE_PORT_ATTEMPTS {
            if listening.is_err() {
                listening = listen_at(0).await;
            }
        }
    }
    listening.map_err(|error| {
        let failure = Error::new(format!("the dashboard cannot listen on port {wanted} of this machine"));
        failure.caused_by(error).help("choose another port with `wharf ui --port`")
    })
}

async fn listen_at(port: u16) -> io::Result<(u16, Vec<TcpListener>)> {
    let ipv4 = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
    let port = ipv4.local_addr()?.port();
    match TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await {
        Ok(ipv6) => Ok((port, vec![ipv4, ipv6])),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(error),
        // The machine has no IPv6.
        Err(_) => Ok((port, vec![ipv4])),
    }
}
