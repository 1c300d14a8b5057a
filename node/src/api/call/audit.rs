//! Records the requests of operators: in the node's own log, in its audit log, and as observations.

use raftdeck_host::clock::wall_ms;
use raftdeck_shared::{
    describe::describe,
    wire::{BulkAction, Observation, OperatorRequest, ShareChange, observation::What, operator_request::Request},
};
use tonic::{Code, Status};
use tracing::info;

use crate::{access::Caller, context::NodeContext};

/// Records a request, unless the outcome says that it was refused.
pub(crate) fn record<T>(
    context: &NodeContext,
    caller: &Caller,
    request: impl Into<Option<Request>>,
    outcome: &Result<T, Status>,
) {
    let is_refused = outcome.as_ref().is_err_and(|status| status.code() != Code::Unknown);
    let Some(request) = request.into().filter(|_| !is_refused) else { return };
    write(context, caller, OperatorRequest { request: Some(request), ..OperatorRequest::default() });
}

/// Records the start or the end of a bulk action.
pub(crate) fn record_bulk(context: &NodeContext, caller: &Caller, bulk: BulkAction) {
    write(context, caller, OperatorRequest { bulk: Some(bulk), ..OperatorRequest::default() });
}

/// Records a change of a share before it is proposed, so that a caller that leaves cannot keep it out of the log.
pub(crate) fn record_share(context: &NodeContext, caller: &Caller, share: ShareChange) {
    write(context, caller, OperatorRequest { share: Some(share), ..OperatorRequest::default() });
}

fn write(context: &NodeContext, caller: &Caller, asked: OperatorRequest) {
    let from = caller.address.map_or_else(|| "an unknown address".to_owned(), |from| from.to_string());
    let principal = caller.principal.name();
    let what = Some(What::Operator(Box::new(OperatorRequest { from, principal, ..asked })));
    let observation = Observation { at_ms: wall_ms(), node: context.node.0, what, ..Observation::default() };
    info!("{}", describe(&observation, &|node| context.book.name_of(node)).unwrap_or_default());
    context.audit.record(observation.clone());
    context.observer.record(observation.what.expect("it was made above"));
}
