//! The fields of routes.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    BackendProtocol, Bytes, ForwardAuth, HostName, ImagePort, Millis, Name, Rate, RateLimit, Rewrite,
    RewriteKind, Route, RouteTimeouts, Tls,
};

use super::allow_from::ADDRESSES;
use super::no_name;
use super::template::{DAY, HOUR};
use crate::leaf::amount::{Memory, Span};
use crate::leaf::route::{
    COOKIE_NAME, HEADER_VALUE, HOST, IDENTITY_HEADER, PATH_PREFIX, PATTERN, RATE, REDIRECT, REQUEST_TARGET,
    RESERVED_HEADERS, RULE, SHARE, TLS_WORD, TOKEN_PATTERN, is_token,
};
use crate::leaf::word::{NAME, PROBE_PORT};
use crate::leaf::{BOOLEAN, Int, OneOf};
use crate::shape::checked::Checked;
use crate::shape::or_text::OrText;
use crate::shape::record::{Fields, Lens, Record, lens};
use crate::shape::{List, Shape, Table, Via};

type Headers = BTreeMap<String, String>;

/// Limits of the headers of one route. Every node receives them, and every response contains them.
const MAX_HEADERS: usize = 32;
const MAX_HEADER_BYTES: usize = 8 << 10;

pub(super) fn routes() -> List<Record<Route>> {
    let placeholder = HostName::new("unnamed.localhost").expect("it is a host name");
    let about = "A host name and path under which the proxies offer the service. The most specific host is chosen first, \
                 then the longest path.";
    let item = Record::new(
        "Route",
        about,
        Route::new(placeholder),
        with_rules(with_visitors(with_options(destination()))),
    );
    List { item, min: 0, max: Route::MAX_PER_SERVICE }
}

/// Returns the fields that say which requests match, and where they go.
fn destination() -> Fields<Route> {
    const PROTOCOL: OneOf<BackendProtocol> = OneOf(&[
        ("auto", BackendProtocol::Auto),
        ("http1", BackendProtocol::Http1),
        ("http2", BackendProtocol::Http2),
    ]);
    Fields::<Route>::new()
        .required(
            "host",
            "The name that clients use. `*` stands for exactly one part, and needs quotes. With `hosts`, customers point their domains at it.",
            HOST,
            lens!(host),
        )
        .field("path", "A prefix: `/api` matches `/api` and `/api/users`, but not `/apis`.", PATH_PREFIX, lens!(path))
        .optional("port", "One of the service's TCP ports. By default its only one.", PROBE_PORT, lens!(port))
        .field(
            "protocol",
            "The protocol from the proxy to the replicas. `auto`: HTTP/2 for gRPC, otherwise HTTP/1.1.",
            PROTOCOL,
            lens!(protocol),
        )
        .field(
            "scheme",
            "`https` for replicas that accept only TLS. Their certificates are not verified.",
            OneOf(&[("http", false), ("https", true)]),
            lens!(backend_tls),
        )
        .field("stripPrefix", "Whether replicas get requests without `path`.", BOOLEAN, lens!(strip_prefix))
        .optional(
            "redirect",
            "Answers with status 308 instead of asking a replica. The path after `path`, and the query, are appended.",
            REDIRECT,
            lens!(redirect),
        )
        .field(
            "tls",
            "The certificate of the host. `auto`: from ACME, or from the cluster's local CA for names such as \
             `shop.localhost`. `local`: always from the local CA. `none`: plain HTTP only.",
            tls(),
            lens!(tls),
        )
}

fn with_options(fields: Fields<Route>) -> Fields<Route> {
    let users = secret(
        "BasicAuth",
        "The users who may use a route.",
        "A secret with one key for each user, or a single value with lines of `user:password`. A password can be a \
         hash from `htpasswd`.",
    );
    fields
        .field("headers", "Headers to set in all responses. An empty text removes one.", headers(), lens!(headers))
        .optional("basicAuth", "Asks clients for a user name and a password.", users, lens!(guards.basic_auth))
        .optional("forwardAuth", "Asks another service whether a request may pass.", forward_auth(), lens!(guards.forward_auth))
        .field(
            "allowFrom",
            "The addresses of the clients that may use the route. By default all.",
            List { item: ADDRESSES, min: 0, max: 256 },
            lens!(guards.allow_from),
        )
        .field(
            "public",
            "Admits clients regardless of the `allowFrom` of the service or its namespace, which otherwise applies \
             as well. The route's own `allowFrom` and `basicAuth` remain.",
            BOOLEAN,
            lens!(public),
        )
        .optional(
            "maxBody",
            "Limit of the body of a request. No limit by default.",
            Memory { min: Bytes(1 << 10), max: Bytes(1 << 40) },
            lens!(max_body),
        )
        .field("timeouts", "How long the proxy waits.", timeouts(), lens!(timeouts))
        .optional(
            "stickyCookie",
            "The proxy sets this cookie to keep each client at one replica while that is ready.",
            COOKIE_NAME,
            lens!(sticky_cookie),
        )
        .optional(
            "maxErrors",
            "The share of failed requests above which the route is a problem. By default that follows its usual share; `100%` reports none.",
            SHARE,
            lens!(max_errors),
        )
        .field("compress", "Whether the proxy compresses responses that contain text.", BOOLEAN, lens!(compress))
        .field("accessLog", "Whether requests are recorded for `wharf logs --access`.", BOOLEAN, lens!(access_log))
}

/// Adds the fields for sites that strangers visit.
fn with_visitors(fields: Fields<Route>) -> Fields<Route> {
    let about_config =
        "A config with files such as `503.html`, `5xx.html`, `maintenance.html` and `error.html`.";
    let pages =
        Fields::<Name>::new().required("config", about_config, NAME, Lens { get: |it| it, get_mut: |it| it });
    let about_ask = "The path that gets `?domain=NAME`. 200 confirms a name, and 404 refuses it.";
    let ask = Fields::<String>::new().required(
        "ask",
        about_ask,
        REQUEST_TARGET,
        Lens { get: |it| it, get_mut: |it| it },
    );
    fields
        .optional(
            "rateLimit",
            "The requests of each client at each proxy, such as `10/m`.",
            rate_limit(),
            lens!(guards.rate_limit),
        )
        .optional(
            "errorPages",
            "Replaces the pages of the proxy, also for the other routes of the host.",
            Record::new("ErrorPages", "The pages of a host.", no_name(), pages),
            lens!(error_pages),
        )
        .optional(
            "hosts",
            "Lets all routes of `host` also serve the names that this service confirms.",
            Record::new("Hosts", "The domains of customers.", String::new(), ask),
            lens!(ask),
        )
}

fn rate_limit() -> OrText<Rate, Record<RateLimit>> {
    let fields = Fields::<RateLimit>::new()
        .required("rate", "The average, such as `10/m`.", RATE, lens!(rate))
        .optional(
            "burst",
            "The requests that may arrive at once. By default those of one period.",
            Int { min: 1, max: Rate::MAX_COUNT },
            lens!(burst),
        );
    let default = RateLimit { rate: Rate { count: 1, period: HOUR }, burst: None };
    OrText {
        text: RATE,
        from_text: |rate| RateLimit { rate, burst: None },
        to_text: |limit| limit.burst.is_none().then_some(limit.rate),
        shape: Record::new("RateLimit", "A limit with a burst of its own.", default, fields),
    }
}

/// Adds the fields that routers of Traefik need.
fn with_rules(fields: Fields<Route>) -> Fields<Route> {
    const IMAGE_PORT: OneOf<ImagePort> =
        OneOf(&[("never", ImagePort::Never), ("ifLower", ImagePort::IfLower), ("always", ImagePort::Always)]);
    let priority = Int { min: 0, max: 1 << 53 };
    let rewrites = List { item: rewrite(), min: 0, max: 32 };
    fields
        .optional("rule", "Selects the requests in place of `path`, as in Traefik 3.", RULE, lens!(rule))
        .field(
            "priority",
            "Of the matching routes with a `rule`, the highest is chosen.",
            priority,
            lens!(priority),
        )
        .field(
            "closed",
            "Answers with status 403, unless one of `rewrites` redirects.",
            BOOLEAN,
            lens!(guards.closed),
        )
        .field(
            "imagePort",
            "When the lowest port in the image's `EXPOSE` replaces `port`.",
            IMAGE_PORT,
            lens!(image_port),
        )
        .field(
            "rewrites",
            "Changes of the path and redirects, in this order, after `stripPrefix`.",
            rewrites,
            lens!(rewrites),
        )
        .field(
            "requestHeaders",
            "Headers to set in all requests. An empty text removes one.",
            headers(),
            lens!(request_headers),
        )
        .optional(
            "userHeader",
            "The header in which replicas get the user of `basicAuth`.",
            IDENTITY_HEADER,
            lens!(guards.user_header),
        )
        .field(
            "passAuthorization",
            "Whether replicas get the password of `basicAuth`.",
            BOOLEAN,
            lens!(pass_authorization),
        )
}

fn rewrite() -> Record<Rewrite> {
    const KIND: OneOf<RewriteKind> = OneOf(&[
        ("path", RewriteKind::Path),
        ("redirect", RewriteKind::Redirect),
        ("permanentRedirect", RewriteKind::PermanentRedirect),
    ]);
    let fields = Fields::<Rewrite>::new()
        .required(
            "pattern",
            "The parts to replace: in the path, or for a redirect in the whole URL.",
            PATTERN,
            lens!(pattern),
        )
        .required("to", "Their replacement, in which `$1` is the first group.", HEADER_VALUE, lens!(to))
        .field("kind", "Whether replicas get the new path, or clients the new URL.", KIND, lens!(kind));
    let default =
        Rewrite { pattern: "".parse().expect("it is a pattern"), to: String::new(), kind: RewriteKind::Path };
    Record::new("Rewrite", "A replacement in the path or the URL of a request.", default, fields)
}

fn forward_auth() -> Record<ForwardAuth> {
    let fields = Fields::<ForwardAuth>::new()
        .required("service", "The service to ask.", NAME, lens!(service))
        .optional("namespace", "Its namespace. By default that of the route.", NAME, lens!(namespace))
        .required("port", "Its port for plain HTTP.", Int { min: 1, max: u16::MAX }, lens!(port))
        .field("path", "The path that the proxy requests there, with an optional query.", REQUEST_TARGET, lens!(path))
        .field(
            "headers",
            "The headers of its answer that replicas get. Clients cannot send them to any route of this service.",
            List { item: IDENTITY_HEADER, min: 0, max: MAX_HEADERS },
            lens!(headers),
        )
        .field(
            "afterRewrites",
            "It is asked about the path after this number of the route's `stripPrefix` and `rewrites`.",
            Int { min: 0, max: 33 },
            lens!(after_rewrites),
        );
    let default = ForwardAuth {
        service: no_name(),
        namespace: None,
        port: 80,
        path: "/".to_owned(),
        headers: Vec::new(),
        after_rewrites: 0,
    };
    Record::new(
        "ForwardAuth",
        "A service that admits a request with a status of 2xx. Clients get its other answers.",
        default,
        fields,
    )
}

/// Returns a record of the form `{ secret: NAME }`.
fn secret(name: &'static str, about: &'static str, about_secret: &'static str) -> Record<Name> {
    let whole = Lens { get: |name| name, get_mut: |name| name };
    Record::new(name, about, no_name(), Fields::<Name>::new().required("secret", about_secret, NAME, whole))
}

fn tls() -> OrText<String, Via<Record<Name>, Tls>> {
    let about_secret =
        "A secret with the certificate chain in `tls.crt` and its key in `tls.key`, both in PEM.";
    OrText {
        text: TLS_WORD,
        from_text: |word| match word.as_str() {
            "local" => Tls::Local,
            "none" => Tls::Off,
            _ => Tls::Auto,
        },
        to_text: |tls| match tls {
            Tls::Auto => Some("auto".to_owned()),
            Tls::Local => Some("local".to_owned()),
            Tls::Off => Some("none".to_owned()),
            Tls::Secret(_) => None,
        },
        shape: Via {
            shape: secret("OwnCertificate", "A certificate that you provide and renew.", about_secret),
            into: |name| Some(Tls::Secret(name)),
            from: |tls, _| match tls {
                Tls::Secret(name) => name.clone(),
                Tls::Auto | Tls::Local | Tls::Off => no_name(),
            },
        },
    }
}

fn headers() -> impl Shape<Value = Headers> {
    let shape = Table {
        key_what: "the name of a header, such as `Cache-Control`",
        key_pattern: TOKEN_PATTERN,
        key_is_good: is_token,
        value: HEADER_VALUE,
    };
    Via {
        shape: Checked { shape, check: header_fault },
        into: |headers: Headers| {
            Some(headers.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value)).collect())
        },
        from: |headers: &Headers, _| headers.clone(),
    }
}

fn header_fault(headers: &Headers) -> Option<(String, &'static str)> {
    let mut seen = BTreeSet::new();
    for name in headers.keys() {
        let lower = name.to_ascii_lowercase();
        if RESERVED_HEADERS.contains(&lower.as_str()) {
            let help =
                "remove it: it describes the connection or the transfer of the body, which the proxy manages";
            return Some((format!("cannot set `{name}`"), help));
        } else if !seen.insert(lower) {
            return Some((
                format!("has `{name}` twice"),
                "upper and lower case are the same: keep one of the two",
            ));
        }
    }
    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    (headers.len() > MAX_HEADERS || bytes > MAX_HEADER_BYTES).then(|| {
        let says = format!(
            "has {} entries with {bytes} bytes, and at most {MAX_HEADERS} with {MAX_HEADER_BYTES} bytes are possible",
            headers.len()
        );
        (says, "let the program set the others")
    })
}

fn timeouts() -> Record<RouteTimeouts> {
    let up_to_a_day = || Span { min: Millis(100), max: DAY };
    let up_to_an_hour = || Span { min: Millis::ZERO, max: HOUR };
    let fields = Fields::<RouteTimeouts>::new()
        .field("response", "From the end of a request to the headers of its response.", up_to_a_day(), lens!(response))
        .field("idle", "The longest silence in a body or a WebSocket.", up_to_a_day(), lens!(idle))
        .field(
            "hold",
            "How long a request waits for a replica that is starting, or is missing for a planned reason such as a stop-first update.",
            up_to_an_hour(),
            lens!(hold),
        )
        .field(
            "drain",
            "How long running requests can delay the stop of a replica. A stop-first update shortens the default to 5 s.",
            up_to_an_hour(),
            lens!(drain),
        );
    Record::new("RouteTimeouts", "The time limits of a route.", RouteTimeouts::default(), fields)
}
