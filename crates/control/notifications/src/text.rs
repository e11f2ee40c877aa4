//! The words of a message, for people.
//!
//! A message is a headline and details. The headline contains only characters that no chat service interprets. The
//! details quote users and their programs, so each format has to keep them from being interpreted.

use std::collections::BTreeSet;

use model::{Author, Notice, NoticeEvent, Notification, ProblemKind, Receiver, listing::first_few};

const MAX_HEADLINE_CHARS: usize = 150;
/// Longer links are left out, because they would displace the details.
const MAX_LINK_BYTES: usize = 300;
/// The room for the line that counts the remaining notices.
const REST_BYTES: usize = 80;
/// After this delay, a message states its own time, because readers assume that it describes the present.
const LATE_AFTER_MS: u64 = 60_000;

/// Returns one line of at most about `max_bytes`, without control characters and those that reorder text.
pub(super) fn one_line(text: &str, max_bytes: usize) -> String {
    let line = error_chain::one_line(text);
    match line.len() > max_bytes {
        true => format!("{}...", &line[..line.floor_char_boundary(max_bytes)]),
        false => line,
    }
}

pub(super) fn headline(message: &Notification) -> String {
    let words = match message.notices.as_slice() {
        [notice] => title(notice),
        notices => {
            let count =
                |event, one: &str, many: &str| match notices.iter().filter(|it| it.event == event).count() {
                    0 => None,
                    1 => Some(format!("1 {one}")),
                    number => Some(format!("{number} {many}")),
                };
            let counts = [
                count(NoticeEvent::Began, "new problem", "new problems"),
                count(NoticeEvent::Ended, "problem resolved", "problems resolved"),
                count(NoticeEvent::Deployed, "deploy", "deploys"),
                (message.omitted > 0).then(|| format!("and {} more", message.omitted)),
            ];
            counts.into_iter().flatten().collect::<Vec<_>>().join(", ")
        }
    };
    let begun = message.notices.iter().filter(|notice| notice.event == NoticeEvent::Began);
    let routes = BTreeSet::from_iter(begun.flat_map(|notice| &notice.failing_routes));
    let words = match routes.is_empty() {
        true => words,
        false => format!("requests to {} fail: {words}", first_few(routes, 2)),
    };
    let plain = |c: char| if c.is_ascii_alphanumeric() || " .,:/-".contains(c) { c } else { '?' };
    format!("wharf: {words}").chars().map(plain).take(MAX_HEADLINE_CHARS).collect()
}

fn title(Notice { event, subject, kind, .. }: &Notice) -> String {
    let kind = ProblemKind::named(kind).title().to_lowercase();
    match event {
        NoticeEvent::Began => format!("{subject}: {kind}"),
        NoticeEvent::Ended => format!("resolved: {subject}: {kind}"),
        NoticeEvent::Deployed => format!("{subject} was deployed"),
        NoticeEvent::Test => format!("test of {subject}"),
    }
}

/// Returns as many notices as fit into `max_bytes` after `escape`, and at least one.
pub(super) fn details(
    message: &Notification,
    now: model::Timestamp,
    max_bytes: usize,
    escape: impl Fn(&str) -> String,
) -> String {
    let is_late = now.since(message.at).0 >= LATE_AFTER_MS;
    let mut parts: Vec<String> =
        is_late.then(|| format!("This message is from {}.", time(message.at))).into_iter().collect();
    let mut shown = 0;
    for notice in &message.notices {
        let heading = (message.notices.len() > 1).then(|| title(notice));
        let entry = escape(&entry(heading, notice));
        let used: usize = parts.iter().map(|part| part.len() + 2).sum();
        if shown > 0 && used + entry.len() + REST_BYTES > max_bytes {
            break;
        }
        parts.push(entry);
        shown += 1;
    }
    match message.notices.len() - shown + message.omitted as usize {
        0 => {}
        rest => parts.push(format!("... and {rest} more\n$ wharf status")),
    }
    parts.join("\n\n")
}

fn entry(heading: Option<String>, notice: &Notice) -> String {
    let reason = match notice.event {
        NoticeEvent::Ended if notice.text.is_empty() => None,
        NoticeEvent::Ended => Some(format!("It was: {}", notice.text)),
        NoticeEvent::Began | NoticeEvent::Deployed | NoticeEvent::Test => Some(notice.text.clone()),
    };
    let author = notice.author.as_ref().map(|author| one_line(&deployed_by(author), 200));
    let lines = [heading, reason, author, Some(format!("$ {}", notice.command))];
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

fn deployed_by(Author { name, job, .. }: &Author) -> String {
    match job {
        None => format!("Deployed by {name}"),
        Some(job) => {
            let commit: String = job.commit.chars().take(12).collect();
            let facts = [job.repository.as_str(), &commit, &job.job];
            let facts: Vec<&str> = facts.into_iter().filter(|fact| !fact.is_empty()).collect();
            format!("Deployed by {name} ({})", facts.join(", "))
        }
    }
}

/// Returns the address of the dashboard's first page, which lists the problems with their links.
pub(super) fn link(receiver: &Receiver) -> Option<String> {
    receiver.dashboard.as_ref().filter(|url| url.len() < MAX_LINK_BYTES).map(|url| format!("{url}/"))
}

/// Formats a time of day by RFC 3339, to the second.
pub(super) fn time(at: model::Timestamp) -> String {
    jiff::Timestamp::from_second((at.0 / 1_000) as i64).unwrap_or_default().to_string()
}
