//! The meaning of the answer of a receiver, and the pause before the next attempt.
//!
//! Reasons are stored, logged and listed. So they contain no part of the address, not even its host. They also lack
//! the body of an answer, which may be private, and may differ each time.

use std::{fmt, time::Duration};

use backoff::Backoff;
use bytes::Bytes;
use http::{Response, StatusCode};
use model::{Reach, Receiver, ReceiverFormat};

use super::text;

const HOUR: Duration = Duration::from_secs(3_600);

/// The longest pause that a receiver can ask for. One request a minute harms nobody, and a late alert does.
const MAX_STATED: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    /// The body of the answer, if it may be quoted.
    pub body: Option<String>,
    pub cause: Cause,
}

impl Failure {
    pub fn new(cause: Cause, reason: impl Into<String>) -> Failure {
        Failure { reason: reason.into(), body: None, cause }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Some(body) => write!(f, "{} (its answer: {body})", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The receiver is down or busy. It may state a pause.
    Unavailable(Option<Duration>),
    /// The address or a credential is wrong, so no message will pass.
    Refused,
    /// The receiver does not accept this message. It may accept others.
    Rejected,
}

impl Cause {
    /// Returns the pause after this number of consecutive failures. Only the receiver can ask for more than `limit`.
    pub fn pause(self, failures: u32, limit: Duration) -> Duration {
        let doubled = |first: u64| Backoff::new(Duration::from_secs(first), limit).pause_after(failures);
        match self {
            Cause::Unavailable(stated) => {
                doubled(1).min(HOUR / 12).max(stated.unwrap_or_default().min(MAX_STATED))
            }
            // A reverse proxy also answers 404 for the moment in which its application restarts.
            Cause::Refused | Cause::Rejected => doubled(10).min(HOUR),
        }
    }
}

/// Returns the answer in words. `stated` is its `Retry-After`.
pub fn judge(
    receiver: &Receiver,
    response: &Response<Bytes>,
    stated: Option<Duration>,
) -> Result<String, Failure> {
    let (status, body) = (status(receiver, response), quotable(receiver, response.body()));
    if status.is_success() {
        return Ok(body.map_or_else(|| status.to_string(), |body| format!("{status}: {body}")));
    }
    // Addresses of Discord without an API version state milliseconds (discord/discord-api-docs, issues 2360 and 4722).
    let is_millis = receiver.format == ReceiverFormat::Discord && !receiver.address.0.contains("/api/v");
    let stated = stated.map(|pause| if is_millis && pause > MAX_STATED { pause / 1_000 } else { pause });
    let (cause, advice) = match status {
        StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => (Cause::Unavailable(stated), ""),
        _ if status.is_server_error() => (Cause::Unavailable(stated), ""),
        StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY => {
            (Cause::Rejected, "; check that the format and the secret are those that it expects")
        }
        _ if status.is_redirection() => {
            (Cause::Refused, "; redirects are not followed, so declare the final address")
        }
        _ => (Cause::Refused, "; check its address and credentials, and declare it again"),
    };
    Err(Failure { reason: format!("it answered {status}{advice}"), body, cause })
}

/// The connectors of Teams answer 200, and state an error in the body. Source: Microsoft's "Rate limiting for connectors".
fn status(receiver: &Receiver, response: &Response<Bytes>) -> StatusCode {
    let wrapped = || {
        let (_, rest) = str::from_utf8(response.body()).ok()?.split_once("endpoint returned HTTP error ")?;
        rest.get(..3)?.parse().ok()
    };
    let is_connector = receiver.format == ReceiverFormat::Teams && response.status().is_success();
    is_connector.then(wrapped).flatten().unwrap_or(response.status())
}

/// Returns the body of a response, unless it repeats any word of the address or of a secret, as error pages often do.
pub(super) fn quotable(receiver: &Receiver, body: &[u8]) -> Option<String> {
    const MAX_QUOTED_BYTES: usize = 200;
    let secret = match &receiver.format {
        ReceiverFormat::Webhook { signing_secret } => Some(signing_secret),
        ReceiverFormat::Ntfy { token } => token.as_ref(),
        ReceiverFormat::Slack
        | ReceiverFormat::Discord
        | ReceiverFormat::Telegram
        | ReceiverFormat::Teams
        | ReceiverFormat::Email { .. }
        | ReceiverFormat::Ping { .. } => None,
    };
    let body = std::str::from_utf8(body).ok().filter(|body| body.len() <= MAX_QUOTED_BYTES)?;
    let quoted = text::one_line(body, MAX_QUOTED_BYTES);
    let lower = quoted.to_lowercase();
    let secrets = [Some(&receiver.address), secret].into_iter().flatten();
    let mut words = secrets.flat_map(|secret| secret.0.split(|c: char| !c.is_ascii_alphanumeric()));
    let is_secret = words.any(|word| word.len() > 2 && lower.contains(&word.to_lowercase()));
    (receiver.reach == Reach::Anywhere && !is_secret && !quoted.is_empty()).then_some(quoted)
}

#[cfg(test)]
mod tests {
    use model::{DeliveryFailure, Outbox, Timestamp};

    use super::*;
    use crate::examples::receiver;

    fn answer(receiver: &Receiver, status: u16, pause: &str, body: &'static str) -> Result<String, Failure> {
        let response = Response::builder().status(status);
        judge(
            receiver,
            &response.body(Bytes::from(body)).unwrap(),
            pause.parse().ok().map(Duration::from_secs_f64),
        )
    }

    #[test]
    fn the_status_decides_whether_and_when_a_message_is_retried() {
        let seconds = |seconds| Some(Cause::Unavailable(Some(Duration::from_secs_f64(seconds))));
        for (status, pause, expected) in [
            (204, "", None),
            (429, "30", seconds(30.0)),
            (429, "1.5", seconds(1.5)),
            (503, "120", seconds(120.0)),
            (429, "", Some(Cause::Unavailable(None))),
            (500, "", Some(Cause::Unavailable(None))),
            (400, "", Some(Cause::Rejected)),
            (302, "", Some(Cause::Refused)),
            (410, "", Some(Cause::Refused)),
        ] {
            let failure = answer(&receiver(ReceiverFormat::Slack), status, pause, "").err();
            assert_eq!(failure.map(|failure| failure.cause), expected, "{status} {pause}");
        }
    }

    #[test]
    fn an_error_in_a_successful_answer_of_teams_is_a_failure() {
        let cause = |body| answer(&receiver(ReceiverFormat::Teams), 200, "", body).err().map(|it| it.cause);
        assert_eq!(cause("1"), None);
        assert_eq!(cause("Microsoft Teams endpoint returned HTTP error 429"), Some(Cause::Unavailable(None)));
        assert_eq!(cause("Microsoft Teams endpoint returned HTTP error 413 with"), Some(Cause::Rejected));
    }

    #[test]
    fn pauses_grow_up_to_a_limit_and_honour_the_receiver() {
        let pauses =
            |cause: Cause| [1, 2, 5, u32::MAX].map(|failures| cause.pause(failures, Duration::MAX).as_secs());
        assert_eq!(pauses(Cause::Unavailable(None)), [1, 2, 16, 300]);
        assert_eq!(pauses(Cause::Unavailable(Some(Duration::from_secs(9)))), [9, 9, 16, 300]);
        assert_eq!(pauses(Cause::Unavailable(Some(Duration::MAX))), [60, 60, 60, 300]);
        assert_eq!(pauses(Cause::Refused), [10, 20, 160, 3_600]);
        let of_ping = |stated| Cause::Unavailable(Some(Duration::from_secs(stated))).pause(99, HOUR / 60);
        assert_eq!([1, 90].map(|stated| of_ping(stated).as_secs()), [60, 60]);
    }

    #[test]
    fn a_refusal_is_a_problem_at_once_and_an_outage_after_a_minute() {
        let is_problem = |(is_refusal, seconds): (bool, u64)| {
            let failure = Some(DeliveryFailure { since: Timestamp(0), reason: String::new(), is_refusal });
            let outbox = Outbox { failure, ..Outbox::new(receiver(ReceiverFormat::Slack).key) };
            outbox.lasting_failure(Timestamp(seconds * 1_000)).is_some()
        };
        assert_eq!([(true, 0), (false, 59), (false, 60)].map(is_problem), [true, false, true]);
    }

    #[test]
    fn the_stored_reason_lacks_the_body() {
        let failure = answer(&receiver(ReceiverFormat::Slack), 503, "", "request 7").unwrap_err();
        assert_eq!(failure.reason, "it answered 503 Service Unavailable");
        assert!(failure.to_string().contains("request 7"));
    }

    #[test]
    fn answers_are_quoted_unless_they_repeat_the_address_or_the_receiver_is_restricted() {
        let slack = receiver(ReceiverFormat::Slack);
        assert_eq!(answer(&slack, 200, "", "ok\x1b\n").unwrap(), "200 OK: ok");
        assert_eq!(answer(&slack, 200, "", "Cannot POST %2FS3CRET").unwrap(), "200 OK");
        assert_eq!(answer(&Receiver { reach: Reach::Public, ..slack }, 200, "", "ok").unwrap(), "200 OK");
    }
}
