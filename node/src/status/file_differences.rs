//! Reports where this node's cluster file differs from the settings in the log, or from the other members' files.

use raftdeck_diagnosis::Kind;
use raftdeck_replica::config::Reference;
use raftdeck_shared::wire::{MemberAddress, Problem, problem::Fix};

use crate::{access::Tls, context::NodeContext};

const LISTED_MAX: usize = 3;

pub(super) fn problems(context: &NodeContext, tls: Option<&Tls>) -> Vec<Problem> {
    let NodeContext { node, book, .. } = context;
    let mut problems = Vec::new();
    if !book.may_be_member(*node) {
        return problems;
    }
    let config = context.config.borrow();
    if let Some((reference, differences)) = config.deviation() {
        let other = match reference {
            Reference::Log => "the cluster".to_owned(),
            Reference::FileOf(peer) => book.name_of(peer),
        };
        let values =
            differences.iter().map(|one| format!("{} = {} ({other} has {})", one.setting, one.file, one.cluster));
        problems.push(Kind::SettingsDiffer.problem(node.0, format!("its file has {}", list(values.collect()))));
    }
    let missing = Vec::from_iter(config.missing_handlers().into_iter().map(str::to_owned));
    if !missing.is_empty() {
        let detail = format!("its file lacks handlers that other nodes have: {}", list(missing));
        problems.push(Kind::HandlersDiffer.problem(node.0, detail));
    }
    // The addresses stored in the log may have been changed since this node started.
    if let Some(moved) = book.moved(*node)
        && let Some(entry) = context.cluster.by_id(*node)
    {
        let own = MemberAddress::from(entry);
        if own.ports().ne(moved.ports()) {
            let detail = format!("it runs with {}; the cluster has {}", own.describe_ports(), moved.describe_ports());
            problems.push(Kind::AddressesDiffer.problem(node.0, detail));
        } else if let Some(Err(why)) = tls.map(|tls| tls.check_host(entry.api.host())) {
            let problem = Kind::AddressesDiffer.problem(node.0, format!("its certificate needs renewing: {why}"));
            problems.push(Problem { fix: Fix::AddHost.into(), fix_host: entry.api.host().to_owned(), ..problem });
        }
    }
    problems
}

/// Joins the first `LISTED_MAX` items, and says how many more there are.
fn list(mut items: Vec<String>) -> String {
    if items.len() > LISTED_MAX {
        let more = items.len() - LISTED_MAX;
        items.truncate(LISTED_MAX);
        items.push(format!("and {more} more"));
    }
    items.join(", ")
}
