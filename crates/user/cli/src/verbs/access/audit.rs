//! `wharf audit`: prints the newest entries of the audit logs of all servers, the oldest of them first.

use client::{
    Client,
    audit::{self, Entry},
    text::one_line,
};
use model::Timestamp;
use proto::v1;

use crate::{
    args::{self, Global, ListOptions},
    exit::{Code, Failure},
    output::{
        clock::{self, Clock},
        format::List,
        report,
    },
};

pub async fn run(client: &Client, global: &Global, args: args::Audit) -> Result<Code, Failure> {
    let mut request = v1::ListAuditRequest {
        namespace: global.named_namespace().map(ToString::to_string).unwrap_or_default(),
        who: args.who.unwrap_or_default(),
        verb: args.verb.unwrap_or_default(),
        outcome: args.outcome.unwrap_or_default(),
        ..Default::default()
    };
    let since = args.since.map_or(Timestamp(0), |since| since.moment(clock::now()));
    let (mut entries, mut unread) = (Vec::new(), Vec::new());
    let has_more = loop {
        request.limit = args.limit - entries.len() as u32;
        let page = audit::page(client, request.clone()).await?;
        let is_wanted = page.entries.into_iter().filter(|entry| entry.time.0 >= since);
        entries.extend(is_wanted.take(request.limit as usize));
        // Later pages name the same servers, but without the reason.
        if page.unread.len() > unread.len() {
            unread = page.unread;
        }
        match page.older.filter(|older| older.searched_to >= since) {
            Some(older) if entries.len() < args.limit as usize => request.before = older.before,
            older => break older.is_some(),
        }
    };
    if entries.is_empty() && unread.is_empty() && args.list.prints_tables() {
        report("no entries\n");
    }
    entries.reverse();
    args.list.print(list(entries, &args.list, &Clock::at(clock::now()))?)?;
    if has_more && args.list.prints_tables() {
        report(&format!("these are the newest {}; `--limit` shows older entries\n", args.limit));
    }
    if unread.is_empty() {
        return Ok(Code::Done);
    }
    let incomplete = client::Error::new("the list is incomplete");
    let incomplete = unread.iter().fold(incomplete, |error, why| error.because(one_line(why)));
    Err(incomplete
        .help("each server writes its own audit log; `wharf cluster members` lists the servers")
        .into())
}

fn list(entries: Vec<Entry>, options: &ListOptions, clock: &Clock) -> Result<List, Failure> {
    let width = options.output().width();
    let headings =
        width.columns(&["TIME", "WHO", "VERB", "ABOUT", "OUTCOME"], &["FROM", "SERVER", "JOB", "REASON"]);
    options.list(entries, &headings, |Entry { time, server, line }| {
        let cell = |text: Option<&str>| {
            text.filter(|text| !text.is_empty()).map_or_else(|| "-".to_owned(), one_line)
        };
        let (about, job, remarks) = (line.about_briefly(), line.job(), line.remarks());
        let time = clock.exact_time(time.0);
        let cells = [Some(&*time), line.caller(), line.verb.as_deref(), Some(&about), Some(&line.outcome)];
        width.cells(cells.map(cell).into(), || {
            [line.from.as_deref(), server.as_deref(), job.as_deref(), Some(&remarks)].map(cell).into()
        })
    })
}
