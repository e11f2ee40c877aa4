//! The dashboard behind a route, at which visitors sign in with an access token.
//!
//! The process has no credentials and stores no sessions: the cookie contains the token. So each replica can answer each
//! request, also after a restart, and a session ends with its token. Only the servers of the [`Locator`] and those that
//! they name are contacted.
//!
//! The form for signing in never redirects by itself, so no state of the cookie causes a loop. Start at [`admit`].

use std::sync::Arc;

use axum::{
    Form, Router,
    body::Body,
    extract::{Query, Request, State},
    http::{Method, StatusCode, header::SET_COOKIE},
    middleware::{self, Next},
    response::{IntoResponse as _, Redirect, Response},
    routing::{get, post},
};
use client::{Error, text::printable};
use http_body_util::BodyExt as _;
use maud::html;
use serde::Deserialize;
use tokio::net::TcpListener;
use trust::token::{access::AccessTokenText, login::Locator};

use super::{
    connections::{self, Limits},
    cookies,
    guards::{self, Site},
    users::{Admitted, Refusal, Users},
};
use crate::session::Session;

const SIGN_IN: &str = "/sign-in";
/// The prefix keeps sibling domains and pages without TLS from setting the cookie.
const COOKIE: &str = "__Host-wharf";
/// How long a browser keeps the token.
const COOKIE_SECONDS: u64 = 7 * 24 * 60 * 60;

/// The dashboard of one cluster under one host name.
#[derive(Debug)]
pub struct Published {
    host: String,
    users: Users,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SignIn {
    token: String,
    /// The address that the visitor has asked for.
    next: String,
}

impl Published {
    /// Needs no reachable server.
    pub fn new(host: String, locator: &Locator) -> Result<Published, Error> {
        Ok(Published { host, users: Users::new(locator)? })
    }

    /// Serves plain HTTP to the proxies of the route, until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        self.serve_pages(listener, crate::router(), Limits::USUAL).await;
    }

    pub(super) async fn serve_pages(self, listener: TcpListener, pages: Router, limits: Limits) {
        let site = Site { scheme: "https", hosts: vec![self.host.clone()], body_timeout: limits.body };
        let published = Arc::new(self);
        let pages = pages.layer(middleware::from_fn_with_state(published.clone(), admit));
        let open = Router::new().route(SIGN_IN, get(ask).post(sign_in)).route("/sign-out", post(sign_out));
        let app = open.with_state(published.clone()).merge(crate::assets::router()).fallback_service(pages);
        let app = guards::guard(app, site);
        connections::serve(vec![listener], app, limits, || published.users.disconnect()).await;
    }
}

/// Lets requests with a valid token in their cookie pass.
async fn admit(State(published): State<Arc<Published>>, mut request: Request, next: Next) -> Response {
    let token = cookies::values(request.headers(), COOKIE).find_map(|text| AccessTokenText::parse(text).ok());
    let admitted = match &token {
        Some(token) => published.users.admit(token).await,
        None => Err(Refusal::Token(String::new())),
    };
    let Admitted { client, caller, permit } = match admitted {
        Ok(admitted) => admitted,
        Err(refusal) if guards::is_background(request.headers()) => {
            return explain(&refusal).0.into_response();
        }
        Err(Refusal::Token(_)) => return to_sign_in(&request),
        Err(refusal) => {
            let (status, reason) = explain(&refusal);
            let content = html! { p role="alert" { (reason) } p { "Reload this page to try again." } };
            return guards::bare_page(status, "The dashboard is not available", content);
        }
    };
    let cluster = published.host.clone();
    request.extensions_mut().insert(Session { client, caller, cluster, can_sign_out: true });
    // The body holds the permit, so that streams count until they end.
    next.run(request).await.map(|body| {
        Body::new(body.map_err(move |error| {
            let _held = &permit;
            error
        }))
    })
}

fn explain(refusal: &Refusal) -> (StatusCode, String) {
    let (status, reason) = match refusal {
        Refusal::Token(reason) => (StatusCode::UNAUTHORIZED, reason.clone()),
        Refusal::Busy => (
            StatusCode::TOO_MANY_REQUESTS,
            "this token has too many open requests; close some pages".to_owned(),
        ),
        Refusal::Unchecked(error) => {
            let parts = ["the token cannot be checked", &error.message].into_iter();
            let parts: Vec<&str> = parts.chain(error.causes.iter().map(String::as_str)).collect();
            let help =
                "if the CA or the servers have changed, an administrator has to run `wharf ui publish`";
            (StatusCode::SERVICE_UNAVAILABLE, format!("{}; {help}", parts.join(": ")))
        }
    };
    (status, printable(&reason))
}

/// Redirects to the form. The visitor returns to a page, but not to the target of a form.
fn to_sign_in(request: &Request) -> Response {
    let wanted = request.uri().path_and_query().filter(|_| request.method() == Method::GET);
    let wanted = wanted.map(|wanted| wanted.as_str()).filter(|wanted| *wanted != "/");
    match wanted.and_then(|wanted| serde_urlencoded::to_string([("next", wanted)]).ok()) {
        Some(query) => Redirect::to(&format!("{SIGN_IN}?{query}")).into_response(),
        None => Redirect::to(SIGN_IN).into_response(),
    }
}

async fn ask(Query(asked): Query<SignIn>) -> Response {
    form(StatusCode::OK, None, &asked.next)
}

async fn sign_in(State(published): State<Arc<Published>>, Form(sent): Form<SignIn>) -> Response {
    let checked = async {
        let token = AccessTokenText::parse(&sent.token).map_err(|error| Refusal::Token(error.to_string()))?;
        published.users.admit(&token).await.map(|_| token)
    };
    match checked.await {
        Ok(token) => redirect_with_cookie(guards::within_site(&sent.next), &token.bearer(), COOKIE_SECONDS),
        Err(refusal) => {
            let (status, reason) = explain(&refusal);
            form(status, Some(&reason), &sent.next)
        }
    }
}

async fn sign_out() -> Response {
    redirect_with_cookie(SIGN_IN, "", 0)
}

/// With `SameSite=Strict`, a link in a chat message would lead to the form.
fn redirect_with_cookie(to: &str, value: &str, seconds: u64) -> Response {
    let cookie = format!("{COOKIE}={value}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Lax");
    ([(SET_COOKIE, cookie)], Redirect::to(to)).into_response()
}

fn form(status: StatusCode, error: Option<&str>, next: &str) -> Response {
    let content = html! {
        form method="post" action=(SIGN_IN) {
            @if let Some(error) = error { p #refusal .notice.bad role="alert" { (error) } }
            input type="hidden" name="next" value=(guards::within_site(next));
            label for="token" { "Access token" }
            input #token type="password" name="token" required autofocus autocomplete="current-password"
                placeholder="wharf_access_…" aria-describedby=[error.map(|_| "refusal")];
            button.button.primary type="submit" { "Sign in" }
            p { "An administrator creates one with " code { "wharf token create NAME --role viewer" } "." }
        }
    };
    guards::bare_page(status, "Sign in", content)
}
