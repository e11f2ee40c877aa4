//! The HTTP request that brings a message to each kind of receiver. Pure.
//!
//! Sources: the Standard Webhooks specification 1.0.0; Slack's "Formatting message text"; Discord's "Execute Webhook";
//! ntfy's "Publishing"; `sendMessage` in Telegram's Bot API; Microsoft's "Create Incoming Webhooks" and Adaptive Cards 1.2.

#[cfg(test)]
mod tests;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use bytes::Bytes;
use http::{
    Method, Request, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE},
    request::Builder,
};
use model::{Notice, NoticeEvent, Notification, Receiver, ReceiverFormat, SecretText, Severity, Timestamp};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use ring::hmac;
use serde_json::{Value, json};

use super::{plan::identity, text};

/// Slack splits longer texts into several messages.
const SLACK_MAX_BYTES: usize = 4_000;
/// Discord refuses more characters.
const DISCORD_MAX_BYTES: usize = 2_000;
/// The flag of Discord against previews of links.
const SUPPRESS_EMBEDS: u32 = 1 << 2;
/// Telegram refuses more than 4,096 characters, including the headline and the link.
const TELEGRAM_MAX_BYTES: usize = 3_500;
/// Teams refuses more than 28 KB, including the JSON around each line.
const TEAMS_MAX_BYTES: usize = 3_000;
/// ntfy turns a body of 4,096 bytes into an attachment, and its push service for phones shortens one near that size.
const NTFY_MAX_BYTES: usize = 3_000;

/// The stored address or secret cannot be part of a request. The error omits both.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its address or its secret is not valid; declare it again with `wharf notify add`")]
pub struct Invalid;

/// `now` is the time of day of this attempt. A periodic request does not contain the message.
pub fn request(
    receiver: &Receiver,
    message: &Notification,
    now: Timestamp,
) -> Result<Request<Bytes>, Invalid> {
    let (mut address, login) = split_login(&receiver.address)?;
    let mut head = Request::builder().method(Method::POST);
    let body = match &receiver.format {
        ReceiverFormat::Webhook { signing_secret } => {
            let body = webhook(receiver, message).to_string();
            let (id, seconds) = (message_id(message), now.0 / 1_000);
            head = head
                .header(CONTENT_TYPE, "application/json")
                .header("webhook-signature", signature(signing_secret, &id, seconds, &body)?)
                .header("webhook-id", id)
                .header("webhook-timestamp", seconds);
            body
        }
        ReceiverFormat::Slack => {
            head = head.header(CONTENT_TYPE, "application/json");
            slack(receiver, message, now).to_string()
        }
        ReceiverFormat::Discord => {
            head = head.header(CONTENT_TYPE, "application/json");
            // Otherwise Discord also confirms messages that it does not store.
            if !address.contains("wait=") {
                address.push_str(if address.contains('?') { "&wait=true" } else { "?wait=true" });
            }
            discord(receiver, message, now).to_string()
        }
        ReceiverFormat::Telegram => {
            head = head.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            let query = address.split_off(address.find('?').ok_or(Invalid)?);
            telegram(&query[1..], receiver, message, now)
        }
        ReceiverFormat::Teams => {
            head = head.header(CONTENT_TYPE, "application/json");
            teams(receiver, message, now).to_string()
        }
        ReceiverFormat::Ntfy { .. } => {
            head = ntfy_headers(head, receiver, message);
            text::details(message, now, NTFY_MAX_BYTES, str::to_owned)
        }
        ReceiverFormat::Email { .. } => return Err(Invalid),
        ReceiverFormat::Ping { .. } => {
            head = head.method(Method::GET);
            String::new()
        }
    };
    let authorization = match &receiver.format {
        ReceiverFormat::Ntfy { token: Some(token) } => Some(format!("Bearer {}", token.0)),
        _ => login,
    };
    if let Some(authorization) = authorization {
        head = head.header(AUTHORIZATION, authorization);
    }
    head.uri(address).body(body.into()).map_err(|_| Invalid)
}

/// Separates `USER:PASSWORD@` from an address, and returns it as the value of a header (RFC 7617).
fn split_login(address: &SecretText) -> Result<(String, Option<String>), Invalid> {
    let uri: Uri = address.0.parse().map_err(|_| Invalid)?;
    let (scheme, authority) = uri.scheme_str().zip(uri.authority()).ok_or(Invalid)?;
    let (login, server) = match authority.as_str().rsplit_once('@') {
        Some((login, server)) => (Some(login), server),
        None => (None, authority.as_str()),
    };
    let login = login.map(|login| {
        let pair = if login.contains(':') { login.to_owned() } else { format!("{login}:") };
        format!("Basic {}", BASE64.encode(percent_decode_str(&pair).collect::<Vec<u8>>()))
    });
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Ok((format!("{scheme}://{server}{}{query}", uri.path()), login))
}

fn message_id(message: &Notification) -> String {
    format!("msg_{:016x}", message.id)
}

fn signature(secret: &SecretText, id: &str, seconds: u64, body: &str) -> Result<String, Invalid> {
    let key = secret.0.strip_prefix("whsec_").and_then(|key| BASE64.decode(key).ok()).ok_or(Invalid)?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &zeroize::Zeroizing::new(key));
    Ok(format!("v1,{}", BASE64.encode(hmac::sign(&key, format!("{id}.{seconds}.{body}").as_bytes()))))
}

fn webhook(receiver: &Receiver, message: &Notification) -> Value {
    json!({
        "type": "wharf.notification",
        "timestamp": text::time(message.at),
        "data": {
            "receiver": receiver.key.to_string(),
            "title": text::headline(message),
            "dashboard": text::link(receiver),
            "notices": message.notices.iter().map(notice_as_json).collect::<Vec<_>>(),
            "omitted": message.omitted,
        },
    })
}

fn notice_as_json(notice: &Notice) -> Value {
    let Notice { event, problem, kind, severity, subject, service, text, command, author, failing_routes: _ } =
        notice;
    let event = match event {
        NoticeEvent::Began => "problem.began",
        NoticeEvent::Ended => "problem.ended",
        NoticeEvent::Deployed => "deploy.completed",
        NoticeEvent::Test => "test",
    };
    let author = author.as_ref().map(|author| {
        let job = author.job.as_ref().map(|job| {
            json!({ "issuer": job.issuer, "repository": job.repository, "commit": job.commit, "job": job.job })
        });
        json!({ "name": author.name, "job": job })
    });
    json!({
        "event": event,
        "problem": severity.map(|severity| json!({ "id": identity(problem), "kind": kind, "severity": severity.as_str() })),
        "subject": subject,
        "namespace": service.as_ref().map(|key| key.namespace.as_str()),
        "service": service.as_ref().map(|key| key.name.as_str()),
        "text": text,
        "command": command,
        "author": author,
    })
}

/// Returns Markdown with the details in a code block, in which neither mentions nor links with a label work.
fn markdown(
    (headline, link): (String, String),
    message: &Notification,
    now: Timestamp,
    max_bytes: usize,
    escape: impl Fn(&str) -> String,
) -> String {
    let wrap = |details: &str| format!("{headline}\n```\n{details}\n```{link}");
    // A backtick could end the block.
    let escape = |entry: &str| escape(&entry.replace('`', "'"));
    wrap(&text::details(message, now, max_bytes - wrap("").len(), escape))
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Slack interprets `<!channel>` and `<URL|label>` even in code blocks.
fn slack(receiver: &Receiver, message: &Notification, now: Timestamp) -> Value {
    let link = text::link(receiver).map(|url| format!("\n<{}>", escape_html(&url))).unwrap_or_default();
    let frame = (format!("*{}*", text::headline(message)), link);
    json!({
        "text": markdown(frame, message, now, SLACK_MAX_BYTES, escape_html),
        "parse": "none",
        "unfurl_links": false,
        "unfurl_media": false,
    })
}

fn discord(receiver: &Receiver, message: &Notification, now: Timestamp) -> Value {
    let link = text::link(receiver).map(|url| format!("\n<{url}>")).unwrap_or_default();
    let frame = (format!("**{}**", text::headline(message)), link);
    json!({
        "content": markdown(frame, message, now, DISCORD_MAX_BYTES, str::to_owned),
        "allowed_mentions": { "parse": [] },
        "flags": SUPPRESS_EMBEDS,
    })
}

/// Returns a form that continues the parameters of the address. Mentions and links do not work within `pre`.
fn telegram(parameters: &str, receiver: &Receiver, message: &Notification, now: Timestamp) -> String {
    let details = escape_html(&text::details(message, now, TELEGRAM_MAX_BYTES, str::to_owned));
    let link = text::link(receiver).unwrap_or_default();
    let html = format!("<b>{}</b>\n<pre>{details}</pre>\n{link}", text::headline(message));
    format!("{parameters}&parse_mode=HTML&text={}", utf8_percent_encode(html.trim_end(), NON_ALPHANUMERIC))
}

/// Unlike a `TextBlock`, a `TextRun` is not Markdown.
fn teams(receiver: &Receiver, message: &Notification, now: Timestamp) -> Value {
    let line = |text: &str, weight: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text, "weight": weight }] });
    let details = text::details(message, now, TEAMS_MAX_BYTES, str::to_owned);
    let mut body = vec![line(&text::headline(message), "bolder")];
    body.extend(details.lines().filter(|text| !text.is_empty()).map(|text| line(text, "default")));
    let link =
        text::link(receiver).map(|url| json!({ "type": "Action.OpenUrl", "title": "Dashboard", "url": url }));
    json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            // The trigger of a workflow can refuse an attachment without this field.
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": body,
                "actions": Vec::from_iter(link),
            },
        }],
    })
}

/// The headline is ASCII without `=`, so it needs no encoding by RFC 2047, and ntfy finds none in it.
fn ntfy_headers(head: Builder, receiver: &Receiver, message: &Notification) -> Builder {
    let begun = message.notices.iter().filter(|notice| notice.event == NoticeEvent::Began);
    let (priority, tag) = match begun.filter_map(|notice| notice.severity).max() {
        Some(Severity::Critical) => ("high", "rotating_light"),
        Some(Severity::Warning) => ("default", "warning"),
        None => ("default", "white_check_mark"),
    };
    let head = head
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .header("x-title", text::headline(message))
        .header("x-priority", priority)
        .header("x-tags", tag);
    text::link(receiver).into_iter().fold(head, |head, url| head.header("x-click", url))
}
