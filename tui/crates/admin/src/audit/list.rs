//! `audit`: lists operators' requests from all nodes, merged by time.

use clap::Args;
use raftdeck_shared::{
    audit,
    describe::describe,
    ids::NodeId,
    moment,
    plain::plain,
    wire::{BulkAction, SearchAuditRequest, ShareChange, observation::What, operator_request::Request},
};
use raftdeck_text::{clock, day, duration, ms, now_ms};
use serde::Serialize;

use super::rows;
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::Target,
    failure::Failure,
    list::{Partial, Reader},
    out::Out,
};

#[derive(Debug, Default, Args)]
pub struct Audit {
    /// Show at most this many requests
    #[arg(short = 'n', long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    lines: u32,
    /// Show only the requests of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show only the requests that contain this text, ignoring case
    #[arg(long = "match", value_name = "TEXT")]
    text: Option<String>,
    /// Show only the requests with this outcome
    #[arg(long, value_parser = audit::OUTCOMES)]
    outcome: Option<String>,
    /// Start at this time: RFC 3339, or an age such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// End at this time or age
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<u64>,
    /// Show the page before the entry with this id
    #[arg(long, value_name = "ID", value_parser = audit::parse_id)]
    before: Option<String>,
    /// Include application traffic (events and deletions of key ranges), as --json always does
    #[arg(long)]
    all: bool,
    #[arg(skip)]
    hides_keys: bool,
}

impl Audit {
    /// Returns the arguments for a bug report. It hides key names, because the report is sent to other people.
    pub(crate) fn for_report(lines: u32) -> Audit {
        Audit { lines, hides_keys: true, ..Audit::default() }
    }

    fn search(&self) -> SearchAuditRequest {
        SearchAuditRequest {
            limit: self.lines,
            before: self.before.clone().unwrap_or_default(),
            user: self.user.clone().unwrap_or_default(),
            outcome: self.outcome.clone().unwrap_or_default(),
            text: self.text.clone().unwrap_or_default(),
            since_ms: self.since.unwrap_or(0),
            // In the request, 0 means "no end", so round it up.
            until_ms: self.until.map_or(0, |until_ms| until_ms.max(1)),
            with_applications: self.all,
        }
    }
}

/// Parses an RFC 3339 time, or an age such as `2h`, into Unix milliseconds.
fn parse_time(text: &str) -> Result<u64, &'static str> {
    let ago = || duration(text).ok().map(|ago| now_ms().saturating_sub(ms(ago)));
    moment::parse(text)
        .ok()
        .or_else(ago)
        .ok_or("expected a time such as 2026-03-01T09:00:00Z, or a duration such as 2h")
}

impl Execute for Audit {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&context.target()?, self, &context.out).await
    }
}

/// One line of `--json`.
#[derive(Serialize)]
struct Line<'a> {
    at_ms: u64,
    node: String,
    principal: &'a str,
    from: &'a str,
    text: &'a str,
    request: RequestJson<'a>,
    arguments: &'a [String],
    outcome: &'a str,
    detail: &'a str,
    id: &'a str,
}

/// The `request` field of a JSON line: what the operator asked for. Exactly one kind is reported for each entry.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum RequestJson<'a> {
    Bulk(&'a BulkAction),
    ConfigChange(&'a str),
    Share(&'a ShareChange),
    LocalCommand(&'a str),
    #[serde(untagged)]
    Other(&'a Request),
}

async fn run(target: &Target, args: &Audit, out: &Out) -> Result<Outcome, Failure> {
    let snapshot = target.snapshot().await?;
    // JSON output includes application traffic, because a program that exports the log needs all of it.
    let search = &SearchAuditRequest { with_applications: args.all || (out.json && !args.hides_keys), ..args.search() };
    let reader = Reader::of(target)?.with_snapshot(snapshot.clone().into());
    let Partial { found: mut page, missing } = rows::search(&reader, search).await?;
    let mut missing = Vec::from_iter(missing.into_iter().map(|node| node.source));
    // A removed node that is still running refuses the search. Do not report it as missing.
    missing.retain(|name| !snapshot.node(name).is_ok_and(|row| snapshot.is_removed(row.id)));
    // The page is sorted oldest first, so the id of its first request is the cursor for the next, older page.
    if let Some(oldest) = page.requests.first().and_then(audit::request)
        && page.more
        && !out.json
    {
        target.caller.notify(&format!("for older requests, add --before {}", plain(&oldest.id)));
    }
    let mut lines = Vec::new();
    for request in &mut page.requests {
        if let Some(What::Operator(operator)) = &mut request.what
            && args.hides_keys
        {
            audit::hide_keys(operator);
        }
        let text = plain(&describe(request, &|node| snapshot.name(node)).unwrap_or_default());
        let Some(operator) = audit::request(request) else { continue };
        let request_json = match (&operator.bulk, &operator.request) {
            (Some(bulk), _) => RequestJson::Bulk(bulk),
            (None, Some(other)) => RequestJson::Other(other),
            (None, None) if !operator.config_change.is_empty() => RequestJson::ConfigChange(&operator.config_change),
            (None, None) if let Some(share) = &operator.share => RequestJson::Share(share),
            (None, None) => RequestJson::LocalCommand(&operator.local_command),
        };
        let line = Line {
            at_ms: request.at_ms,
            node: snapshot.name(NodeId(request.node)),
            principal: &operator.principal,
            from: &operator.from,
            text: &text,
            request: request_json,
            arguments: &operator.arguments,
            outcome: &operator.outcome,
            detail: &operator.detail,
            id: &operator.id,
        };
        lines.push(Ok(Outcome::new(&line, format!("{} {}  {text}", day(request.at_ms), clock(request.at_ms)))));
    }
    if !missing.is_empty() {
        lines.push(Err(format!("the list is incomplete: cannot reach {}", missing.join(", "))));
    }
    Ok(Outcome::of_each(lines))
}
