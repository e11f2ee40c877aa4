//! E-mail: the address of the server, the message, and the meaning of a refusal. Pure.
//!
//! Sources: RFC 5321 (SMTP), RFC 5322 (messages), RFC 8314 (ports and TLS) and RFC 3834 (automatic messages).

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use http::Uri;
use model::{Notification, Receiver, SecretText, Timestamp};
use percent_encoding::percent_decode_str;

use crate::{
    answer::{Cause, Failure, quotable},
    text,
};

/// It has room for all notices of a message.
const MAX_TEXT_BYTES: usize = 64 << 10;
/// Base64 turns them into the longest allowed line, of 76 characters.
const BYTES_PER_LINE: usize = 57;
const MAX_MAILBOX_BYTES: usize = 254;

/// A mail server that accepts messages for delivery.
#[derive(Debug, PartialEq, Eq)]
pub struct Server {
    /// Has only the scheme, the host and the port.
    pub uri: Uri,
    pub encryption: Encryption,
    /// The user and the password. Never set without encryption.
    pub login: Option<(SecretText, SecretText)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// TLS from the first byte on.
    Implicit,
    /// A server without STARTTLS is an error, because an attacker could have removed its offer.
    StartTls,
    None,
}

/// No error contains a part of the address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidServer {
    #[error(
        "the address of a mail server must look like smtps://USER:PASSWORD@HOST for TLS on port 465, \
         smtp://USER:PASSWORD@HOST for STARTTLS on port 587, or smtp+plain://HOST for port 25; :PORT can follow"
    )]
    Form,
    #[error("a password is never sent without TLS; use smtps:// or smtp://, or omit the login")]
    LoginWithoutTls,
}

impl Server {
    /// The login ends at the last `@`, so only `%`, spaces and a `:` in the user need percent-encoding.
    pub fn parse(address: &SecretText) -> Result<Server, InvalidServer> {
        let (scheme, rest) = address.0.split_once("://").ok_or(InvalidServer::Form)?;
        let (encryption, port) = match scheme {
            "smtps" => (Encryption::Implicit, 465),
            "smtp" => (Encryption::StartTls, 587),
            "smtp+plain" => (Encryption::None, 25),
            _ => return Err(InvalidServer::Form),
        };
        let (login, server) = match rest.rsplit_once('@') {
            Some(_) if encryption == Encryption::None => return Err(InvalidServer::LoginWithoutTls),
            Some((login, server)) => (Some(parse_login(login).ok_or(InvalidServer::Form)?), server),
            None => (None, rest),
        };
        let uri = parse_host(server.trim_end_matches('/'), port).ok_or(InvalidServer::Form)?;
        Ok(Server { uri, encryption, login })
    }
}

fn parse_login(text: &str) -> Option<(SecretText, SecretText)> {
    let decode = |part| {
        let decoded = percent_decode_str(part).decode_utf8().ok()?;
        (!decoded.is_empty() && !decoded.contains(char::is_control)).then(|| SecretText(decoded.into_owned()))
    };
    let (user, password) = text.split_once(':')?;
    decode(user).zip(decode(password))
}

fn parse_host(text: &str, default_port: u16) -> Option<Uri> {
    let authority: http::uri::Authority = text.parse().ok()?;
    let host = Some(authority.host()).filter(|host| !host.is_empty())?;
    let port = if host == text { default_port } else { authority.port_u16().filter(|port| *port > 0)? };
    format!("smtp://{host}:{port}").parse().ok()
}

/// Whether a text is a plain address such as `ops@example.com`, which can stand in commands and headers as it is.
pub fn is_mailbox(text: &str) -> bool {
    let is_dotted = |part: &str, others: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
        part.split('.').all(|word| !word.is_empty() && word.chars().all(is_allowed))
    };
    let is_valid = |(local, domain)| is_dotted(local, "!#$%&'*+-/=?^_`{|}~") && is_dotted(domain, "-");
    text.len() <= MAX_MAILBOX_BYTES && text.split_once('@').is_some_and(is_valid)
}

/// Returns the headers and the body, in ASCII. All addresses must pass [`is_mailbox`]. `now` is the time of day.
///
/// Texts of users are only in the encoded body and, reduced to harmless characters, in the subject.
pub fn content(
    receiver: &Receiver,
    from: &str,
    to: &[String],
    message: &Notification,
    now: Timestamp,
) -> String {
    let date = jiff::Timestamp::from_second((message.at.0 / 1_000) as i64).unwrap_or_default();
    let domain = from.rsplit('@').next().unwrap_or_default();
    let mut lines = vec![
        format!("Date: {}", date.strftime("%a, %d %b %Y %H:%M:%S +0000")),
        format!("From: wharf <{from}>"),
        format!("To: {}", to.join(",\r\n ")),
        format!("Subject: {}", text::headline(message)),
        // Each attempt has the same id, so that mailboxes can drop a repetition.
        format!("Message-ID: <wharf.{:016x}@{domain}>", message.id),
        "Auto-Submitted: auto-generated".to_owned(),
        "MIME-Version: 1.0".to_owned(),
        "Content-Type: text/plain; charset=utf-8".to_owned(),
        "Content-Transfer-Encoding: base64".to_owned(),
        String::new(),
    ];
    let link = text::link(receiver).map(|url| format!("\n{url}\n")).unwrap_or_default();
    let details = text::details(message, now, MAX_TEXT_BYTES, str::to_owned);
    let body = format!("{details}\n{link}").replace('\n', "\r\n");
    lines.extend(body.as_bytes().chunks(BYTES_PER_LINE).map(|chunk| BASE64.encode(chunk)));
    lines.join("\r\n")
}

/// A step of the dialogue with a mail server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Greeting,
    StartTls,
    Login,
    Sender,
    /// By its position, from 1.
    Recipient(usize),
    Content,
}

/// Returns the failure for a negative reply. Only codes from 500 on are permanent.
pub fn refusal(receiver: &Receiver, step: Step, code: u16, reply: &str) -> Failure {
    let (what, advice) = match step {
        Step::Greeting => ("the connection".to_owned(), "check that it serves the hosts of the servers"),
        Step::StartTls => ("STARTTLS".to_owned(), "for a relay without TLS, use smtp+plain://"),
        Step::Login => ("the login".to_owned(), "check the user and the password, and declare it again"),
        Step::Sender => ("the sender".to_owned(), "check --from, and whether it needs a login"),
        Step::Recipient(number) => {
            (format!("recipient {number}"), "check --to, and whether it needs a login")
        }
        Step::Content => {
            ("the message".to_owned(), "check that the login may send with the address in --from")
        }
    };
    let (cause, reason) = match (code, step) {
        (..500, _) => (Cause::Unavailable(None), format!("it postponed {what} with code {code}")),
        (_, Step::Content) => (Cause::Rejected, format!("it refused {what} with code {code}; {advice}")),
        _ => (Cause::Refused, format!("it refused {what} with code {code}; {advice}")),
    };
    // The reply to a login can repeat the password in another encoding.
    let body = quotable(receiver, reply.as_bytes()).filter(|_| step != Step::Login);
    Failure { reason, body, cause }
}

#[cfg(test)]
mod tests {
    use model::{Notice, ReceiverFormat};

    use super::*;
    use crate::examples::{problem, receiver};

    #[test]
    fn an_address_names_the_server_its_encryption_and_the_login() {
        let parsed = |address: &str| {
            let Server { uri, encryption, login } = Server::parse(&SecretText(address.to_owned()))?;
            let login = login.map(|(user, password)| format!(" {} {}", user.0, password.0));
            Ok(format!("{} {encryption:?}{}", uri.authority().unwrap(), login.unwrap_or_default()))
        };
        for (address, expected) in [
            ("smtps://me@a.test:p@/:%25@mail.test", Ok("mail.test:465 Implicit me@a.test p@/:%")),
            ("smtp://mail.test/", Ok("mail.test:587 StartTls")),
            ("smtp+plain://[::1]", Ok("[::1]:25 None")),
            ("smtp://a:b@mail.test:2525", Ok("mail.test:2525 StartTls a b")),
            ("smtp+plain://a:b@mail.test", Err(InvalidServer::LoginWithoutTls)),
            ("smtp://a@mail.test", Err(InvalidServer::Form)),
            ("smtp://a:b%00@mail.test", Err(InvalidServer::Form)),
            ("smtp://mail.test:99999", Err(InvalidServer::Form)),
            ("smtp://mail.test?tls=no", Err(InvalidServer::Form)),
            ("smtp://", Err(InvalidServer::Form)),
            ("https://mail.test", Err(InvalidServer::Form)),
        ] {
            assert_eq!(parsed(address), expected.map(str::to_owned), "{address}");
        }
    }

    #[test]
    fn a_mailbox_cannot_add_commands_or_headers() {
        assert!(is_mailbox("o'neil+ops@mail-1.example.test"));
        for text in
            ["", "ops", "@a.test", "a@b@c", "a..b@c", "ä@b", "A <a@b>", "a@b\r\nBcc: c", "a@b>", "a,b@c"]
        {
            assert!(!is_mailbox(text), "{text:?}");
        }
    }

    #[test]
    fn texts_of_users_stay_in_the_subject_and_the_body() {
        let notice =
            Notice { subject: "a\r\nBcc: b".to_owned(), text: "ä\n.\n".repeat(99), ..problem("web") };
        let message = Notification { id: 7, at: Timestamp(0), notices: vec![notice], omitted: 0 };
        let to = ["b@b.test", "c@b.test"].map(str::to_owned);
        let content = content(&receiver(ReceiverFormat::Slack), "a@a.test", &to, &message, Timestamp(0));
        let (head, body) = content.split_once("\r\n\r\n").unwrap();
        let expected = "Date: Thu, 01 Jan 1970 00:00:00 +0000\r\nFrom: wharf <a@a.test>\r\nTo: b@b.test,\r\n c@b.test\r\n\
                        Subject: wharf: a??Bcc: b: crash loop\r\nMessage-ID: <wharf.0000000000000007@a.test>\r\n";
        assert!(head.starts_with(expected), "{head}");
        assert!(body.lines().all(|line| line.len() <= 76));
        let text = String::from_utf8(BASE64.decode(body.replace("\r\n", "")).unwrap()).unwrap();
        assert!(text.starts_with("ä\r\n.\r\n") && text.ends_with("shop/web\r\n\r\nhttps://wharf.test/\r\n"));
    }

    #[test]
    fn the_code_and_the_step_decide_about_the_next_attempt() {
        for (step, code, cause, is_quoted) in [
            (Step::Recipient(1), 450, Cause::Unavailable(None), true),
            (Step::Login, 454, Cause::Unavailable(None), false),
            (Step::Login, 535, Cause::Refused, false),
            (Step::Sender, 530, Cause::Refused, true),
            (Step::Content, 554, Cause::Rejected, true),
        ] {
            let failure = refusal(&receiver(ReceiverFormat::Slack), step, code, "why");
            assert_eq!((failure.cause, failure.body.is_some()), (cause, is_quoted), "{step:?} {code}");
        }
    }
}
